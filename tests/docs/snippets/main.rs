//! The Rust snippets of the README and the manual. See README.md here.

// The tutorial's paths start at the crate's root.
include!(concat!(env!("OUT_DIR"), "/tutorial/src/main.rs"));

mod context;
mod recipes;
mod steering;
mod targets;

#[allow(unused, non_snake_case, unnameable_test_items, clippy::all)]
#[deny(deprecated, unused_must_use)]
mod pages {
    include!(concat!(env!("OUT_DIR"), "/pages.rs"));
}

/// Compiling it here would build the code generators a second time, for the target.
#[test]
fn the_tutorials_build_script_is_that_of_the_scheduler() {
    let without_spaces = |code: &str| String::from_iter(code.split_whitespace());
    let tutorial = include_str!(concat!(env!("OUT_DIR"), "/tutorial/build.rs"));
    let (_, scheduler) = include_str!("../../../examples/scheduler/build.rs")
        .split_once('\n')
        .unwrap();
    assert_eq!(
        without_spaces(tutorial),
        without_spaces(scheduler).replace("scheduler", "ticker")
    );
}
