//! A worker that has been repaired gets work again, and can clear its record.

use quorate_coordinator::Fault;

use super::checks::all_is_held;
use super::scenarios::{broken, loaded};
use super::world::{Node, World};

/// Worker 2 of this kind has had `old_fault` for five minutes, and is repaired. Then worker 1 breaks, and all work is placed again.
fn repair_one_and_break_the_other(kind: char, old_fault: Fault, new_fault: Fault) -> World {
    let (first, second) = (format!("{kind}1"), format!("{kind}2"));
    let mut world = loaded("d1 q1 i1", 1);
    world.join(&second, broken(old_fault));
    if kind == 'i' {
        // Slow builds leave some for the end.
        world.node(&first).item_ms = 300_000;
        world.node(&first).reports_progress = true;
        world.cluster.create_index();
    }
    world.run(300, |_| ());
    world.node(&second).fault = None;
    world.remove(&first);
    world.join(&first, broken(new_fault));
    world
}

#[test]
fn work_that_fails_on_a_broken_worker_tries_a_repaired_one() {
    for kind in ['d', 'q', 'i'] {
        for &old_fault in Fault::ALL {
            for &new_fault in Fault::ALL {
                eprintln!("{kind}2 {old_fault}, and then {kind}1 {new_fault}");
                // A hang costs one deadline, which is ten times as long while no other worker is known to do better.
                let seconds = match (new_fault, kind) {
                    (Fault::Hung, 'i') => 700,
                    (Fault::Hung, _) => 320,
                    _ => 20,
                };
                repair_one_and_break_the_other(kind, old_fault, new_fault).within(seconds, all_is_held);
            }
        }
    }
}

#[test]
fn a_worker_that_crashes_under_new_names_does_not_keep_work_from_a_repaired_one() {
    for kind in ['d', 'q', 'i'] {
        for &old_fault in Fault::ALL {
            let mut world = repair_one_and_break_the_other(kind, old_fault, Fault::Crashed);
            let (mut name, deadline_ms) = (format!("{kind}1"), world.elapsed_ms + 20_000);
            while all_is_held(&world).is_err() {
                assert!(world.elapsed_ms < deadline_ms, "{}", world.describe());
                world.node(&name).restart_ms = 3_000;
                world.tick();
                if world.worker(&name).is_none() {
                    world.remove(&name);
                    name = format!("{kind}-{}", world.crashes);
                    world.join(&name, broken(Fault::Crashed));
                }
            }
        }
    }
}

#[test]
fn repaired_query_nodes_do_not_take_each_others_trials() {
    let (mut world, names) = (loaded("d1 q1", 1), ["q2", "q3", "q4", "q5"]);
    for name in names {
        world.join(name, broken(Fault::Failed));
    }
    world.run(60, |_| ());
    for name in names {
        world.node(name).fault = None;
        world.cluster.end_session(name);
    }
    world.within(60, has_no_records);
}

#[test]
fn balancing_leaves_the_trial_of_a_repaired_worker_in_place() {
    let mut world = loaded("d1 q1", 1);
    for _ in 0..2 {
        world.run(20, |_| ());
        world.crash("d1");
    }
    world.within(10, all_is_held);
    world.join("d2", Node::default());
    world.within(100, has_no_records);
}

fn has_no_records(world: &World) -> Result<(), String> {
    match world.cluster.image().worker_faults(world.cluster.now()).next() {
        Some((_, faults)) => Err(format!("{} still counts as failing", faults.name)),
        None => Ok(()),
    }
}
