/* A follower's two-node ReadIndex. tests/model/check explores every state, and docs/safety.md says what is left out.
 * Paths are relative to crates/replica/src/requests/read_index. Each BUG_* flag plants a bug.
 *
 * A read must not depend on leases, so there are none. At any moment, a voter can campaign, vote or restart, which
 * covers all false evidence. Reads affect each other only through the leader's cache, so one at a time is enough.
 */
#define CAMPAIGNS 2
#define WRITES    1

#include "raft.pml"

#define NOBODY VOTERS

int cached_commit[VOTERS];
byte reader = NOBODY;
/* The leader's response. */
int read_index;
byte required_vote;
/* An observer. */
int acknowledged_before_read;

#define is_asked (reader != NOBODY && reader != me && read_index == 0)

/* Consensus::commit_if_majority_with */
#define is_established (role[me] == leader && ends_in(vote[me], commit[me]))
/* two_node.rs */
#ifdef BUG_CACHE_IGNORES_LOG
#define cache_is_valid ends_in(vote[me], cached_commit[me])
#else
#define cache_is_valid (cached_commit[me] == stored[me] && ends_in(vote[me], stored[me]))
#endif
/* vote_dependent.rs, which does not ask whether the vote is committed. */
#ifdef BUG_OWN_VOTE_NOT_CHECKED
#define vote_confirms true
#else
#define vote_confirms (vote[me] == required_vote)
#endif

/* The required vote is that of the position's last entry. */
inline respond(position) {
    for (i : 0 .. BALLOTS - 1) { required_vote = (ends_in(i, position) -> i : required_vote) }
    i = 0;
    read_index = position
}

inline end_read() { reader = NOBODY; read_index = 0; required_vote = 0; acknowledged_before_read = 0 }

inline restart() {
    d_step { is_formed ->
        restart_raft();
        cached_commit[me] = 0;
        if :: reader == me -> end_read() :: else fi }
}

active [VOTERS] proctype voter() {
end:
    do
    :: form_cluster(true)
    :: restart()

    /* The follower. Its idea of the leader can be stale, so any peer may get the request. */
    :: d_step { is_formed && reader == NOBODY -> reader = me; acknowledged_before_read = acknowledged }
    :: d_step { reader == me && read_index != 0 ->
        /* Property: a confirmed read index is committed, and covers every write acknowledged before the read. */
        if
        :: vote_confirms -> assert(includes(read_index, acknowledged_before_read) && includes(acknowledged, read_index))
        :: else
        fi;
        end_read() }

    /* The leader. Any read can fill its cache. */
    :: d_step { is_asked && is_established -> respond(commit[me]) }
    :: d_step { is_established -> cached_commit[me] = commit[me] }
    :: d_step { is_asked && cache_is_valid -> respond(cached_commit[me]) }
#ifdef BUG_NEW_LEADER_RESPONDS_AT_ONCE
    /* As a follower, it may have learned only of the first commit. */
    :: d_step { is_asked && role[me] == leader && !is_established -> read_index = lowest(stored[me]); required_vote = vote[me] }
#endif

    :: elect_freely()
    :: append_entry()
    :: lead()
    od
}
