/* The fast election of docs/internals/failover.md. tests/model/check explores every state, and docs/safety.md says
 * what is left out. Paths are relative to crates/replica/src/consensus. Each BUG_* flag plants a bug.
 *
 * At any moment, a follower can get evidence against its leader, whether or not that has failed, a lease can run out,
 * and any voter can restart. The model allows more than the code does: evidence and reports never expire, either
 * reporter may campaign, every candidate asks to bypass the lease, and a leader has no lease of its own.
 *
 * A lease and a gate only restrict their own voter. So one voter, of any node id, has them and is checked, while its
 * peers campaign and vote freely. That covers three voters with leases, in far fewer states.
 */
#define CAMPAIGNS 2
#define WRITES    0 /* Logs differ by blank entries. read.pml has a write, and allows every election of this model. */

#include "raft.pml"

#define NONE BALLOTS

/* The voter that starts first is the checked one. The variables below are its own. */
byte started;
/* The sets of leaders that it has itself seen fail, and that their other follower has reported. */
short evidence, reports;
/* `follows` means that its vote is for a peer, and is marked as committed. */
bool follows, leased, just_restarted;
/* The vote under which the gate has passed a request that Raft has yet to handle. */
byte bypass_from = NONE;
/* An observer: this voter has heard its leader within a lease period, possibly before a restart. */
bool promised;

#define has_evidence(ballot) (evidence >> (ballot) & 1)
#define has_report(ballot) (reports >> (ballot) & 1)

/* failover/failure_reports.rs */
#ifdef BUG_NO_MAJORITY_NEEDED
#define peer_agrees(ballot) true
#elif defined(BUG_REPORT_OF_OTHER_LEADER_COUNTS)
#define peer_agrees(ballot) (reports != 0)
#else
#define peer_agrees(ballot) has_report(ballot)
#endif
/* failover/crash.rs: a decision reaches Raft at any later time, and a backup's does so on purpose. */
#ifdef BUG_LATE_DECISION_APPLIED
#define is_current(ballot) follows
#else
#define is_current(ballot) (follows && vote[me] == ballot)
#endif
#define has_decided(ballot) (has_evidence(ballot) && peer_agrees(ballot))

/* failover/vote_gate.rs */
#ifdef BUG_BYPASS_TRUSTED
#define may_bypass_lease follows
#else
#define may_bypass_lease (follows && has_evidence(vote[me]))
#endif
#ifdef BUG_NO_WAIT_AFTER_RESTART
#define passes_gate true
#else
#define passes_gate (!just_restarted || bypass_from != NONE)
#endif
/* inbound.rs: another leader can win between the gate and Raft. */
#ifdef BUG_BYPASS_OUTLIVES_LEADER
#define bypasses_lease (bypass_from != NONE)
#else
#define bypasses_lease (bypass_from == vote[me])
#endif
#define is_own_leader(ballot) (node_of(ballot) == node_of(vote[me]))

inline end_lease() { leased = false; promised = false }

inline leave_leader() { follows = false; end_lease() }

inline apply_decision(ballot) {
    if
    :: d_step { has_decided(ballot) && is_current(ballot) -> leased = false }
    :: d_step { has_decided(ballot) && is_current(ballot) && may_campaign ->
        /* Property: no term rises before the timeout, unless a majority has its own evidence against this leader. */
        assert(has_evidence(vote[me]) && has_report(vote[me]));
        campaign(); leave_leader() }
    fi
}

inline receive_gated_vote(ballot) {
    d_step { passes_gate && (!leased || bypasses_lease || is_own_leader(ballot)) && may_grant(ballot) ->
        /* Property: a follower that hears its leader grants no rival's request, unless it has its own evidence. */
        assert(!promised || has_evidence(vote[me]) || is_own_leader(ballot));
        if :: ballot != vote[me] -> leave_leader() :: else fi;
        grant(ballot) }
}

inline adopt_vote(ballot) { d_step { may_adopt(ballot) -> save_vote(ballot); leave_leader() } }

/* The new lease outlasts the wait after a restart. */
inline renew_lease(ballot) {
    d_step { may_follow(ballot) ->
        save_vote(ballot);
        follows = true; leased = true; promised = true; just_restarted = false }
}

/* raft/log.rs: a vote is marked as committed without a sync, but ahead of that leader's entries. */
inline restart(loses_mark) {
    d_step { is_formed ->
        restart_raft();
        if :: loses_mark && !ends_in(vote[me], stored[me]) -> follows = false :: else fi;
        leased = follows; just_restarted = true; bypass_from = NONE }
}

active [VOTERS] proctype voter() {
    if
    :: d_step { started == 0 -> started++ }
end_checked:
        do
        /* The shortcut. */
        :: d_step { follows -> evidence = evidence | 1 << vote[me] }
        /* A report that arrives at another time starts no election before this one could. */
        :: d_step { follows && may_campaign -> reports = reports | 1 << vote[me] }
        :: for_any_ballot(apply_decision)
        :: d_step { may_bypass_lease -> bypass_from = vote[me] }
        :: for_any_ballot(receive_gated_vote)

        /* A lease period passes without a heartbeat. */
        :: d_step { end_lease(); just_restarted = false }
        /* The election timeout, and the second campaign of failover/split_election.rs. */
        :: d_step { !leased && may_campaign -> campaign(); leave_leader() }

        :: for_any_ballot(renew_lease)
        :: for_any_ballot(adopt_vote)
        :: restart(false)
        :: restart(true)
        :: form_cluster(started == VOTERS)
        :: append_entry()
        :: lead()
        od
    :: d_step { started > 0 -> started++ }
end_peer:
        do
        :: elect_freely()
        :: d_step { is_formed -> restart_raft() }
        :: form_cluster(started == VOTERS)
        :: append_entry()
        :: lead()
        od
    fi
}
