/* openraft's votes and log for three voters, which election.pml and read.pml include. Each process is one voter.
 *
 * A ballot is openraft's leader id: a term and a node, ordered in that way. So a voter can grant several votes in one
 * term, and a leader can be succeeded within its term by a higher node id.
 *
 * A request can arrive at any time after it was sent, repeatedly or never. A vote or an entry is synced in the step
 * that accepts it. A voter that is down or cut off takes no steps.
 *
 * The including model defines the bounds CAMPAIGNS and WRITES.
 */
#define VOTERS  3
#define TERMS   3 /* The first leader's and two more. */
#define BALLOTS (TERMS * VOTERS)
#define for_any_ballot(step) step(0) :: step(1) :: step(2) :: step(3) :: step(4) :: step(5) :: step(6) :: step(7) :: step(8)

#define me _pid
#define term_of(ballot) ((ballot) / VOTERS)
#define node_of(ballot) ((ballot) % VOTERS)

/* A log is a set of entries. Each ballot has two bits: its leader's blank entry, and one write. Later entries have
 * higher bits, so logs compare as their last positions do. A position is the log up to that entry. */
#define blank_entry(ballot) (1 << 2 * (ballot))
#define write_entry(ballot) (2 << 2 * (ballot))
#define before(entry, entries) ((entries) & (entry) - 1)
#define includes(entries, part) (((entries) & (part)) == (part))
#define lowest(entries) ((entries) & -(entries))
#define is_prefix(part, entries) (before(lowest((entries) & ~(part)), entries) == (part))
#define ends_in(ballot, entries) ((entries) >> 2 * (ballot) != 0 && (entries) >> 2 * (ballot) + 2 == 0)

/* On disk. A vote's mark as committed matters only for the lease, so election.pml has it. */
byte vote[VOTERS];
int stored[VOTERS];
/* In memory. Only a leader's commit position is kept. */
mtype = { follower, candidate, leader };
mtype role[VOTERS] = follower;
int commit[VOTERS];
/* Requests: the log with which each ballot's node has campaigned, and the entries that it has added as the leader. */
int sent[BALLOTS];
/* Responses on their way to a candidate or a leader, which is a majority with any one voter. */
bool granted[VOTERS];
int matched[VOTERS];
/* Observers, which the protocol does not read. */
int acknowledged;
byte campaigns, writes;
/* A loop counter, which is zero between steps. */
byte i;

#define is_formed (acknowledged != 0)
#define has_won(ballot) ends_in(ballot, sent[ballot])
#define still_is(its_role, ballot) (role[node_of(ballot)] == its_role && vote[node_of(ballot)] == ballot)
#define is_obsolete(ballot) (vote[0] > ballot && vote[1] > ballot && vote[2] > ballot)
#define may_campaign (is_formed && role[me] != leader && campaigns < CAMPAIGNS && term_of(vote[me]) + 1 < TERMS)
#define is_requested(ballot) (sent[ballot] != 0 && node_of(ballot) != me)
#ifdef BUG_CANDIDATES_LOG_UNCHECKED
#define has_complete_log(ballot) true
#else
#define has_complete_log(ballot) (before(blank_entry(ballot), sent[ballot]) >= stored[me])
#endif
#define may_grant(ballot) (is_requested(ballot) && ballot >= vote[me] && has_complete_log(ballot))
#ifdef BUG_APPEND_CHECKS_ONLY_TERM
#define may_follow(ballot) (is_requested(ballot) && has_won(ballot) && term_of(ballot) >= term_of(vote[me]))
#else
#define may_follow(ballot) (is_requested(ballot) && has_won(ballot) && ballot >= vote[me])
#endif
/* A rejection carries the peer's vote, which is adopted whatever the logs are. */
#define may_adopt(ballot) (is_requested(ballot) && ballot > vote[me])

/* Any voter is the first leader, and all have its blank entry. */
inline form_cluster(all_started) {
    d_step { !is_formed && all_started ->
        acknowledged = blank_entry(me);
        for (i : 0 .. VOTERS - 1) { vote[i] = me; stored[i] = acknowledged }
        i = 0;
        role[me] = leader; sent[me] = acknowledged; commit[me] = acknowledged; matched[me] = acknowledged }
}

inline step_down() { role[me] = follower; granted[me] = false; matched[me] = 0; commit[me] = 0 }

inline save_vote(new_ballot) {
    if
    :: new_ballot != vote[me] ->
        vote[me] = new_ballot;
        step_down();
        /* Dropping the requests that every voter would reject saves states. */
        for (i : 0 .. BALLOTS - 1) { sent[i] = (is_obsolete(i) -> 0 : sent[i]) }
    :: else
    fi;
    i = 0
}

inline campaign() {
    campaigns++;
    save_vote((term_of(vote[me]) + 1) * VOTERS + me);
    role[me] = candidate; sent[vote[me]] = stored[me]
}

inline grant(ballot) {
    save_vote(ballot);
    if :: still_is(candidate, ballot) -> granted[node_of(ballot)] = true :: else fi
}

/* Takes the leader's next entry, and truncates those that conflict. A longer append is several of these steps. */
#define missing (sent[vote[me]] & ~stored[me])
#define next_entry lowest(missing)
inline append_entry() {
    d_step { missing != 0 && may_follow(vote[me]) ->
        stored[me] = before(next_entry, sent[vote[me]]) | next_entry;
        if
        :: still_is(leader, vote[me]) && ends_in(vote[me], stored[me]) ->
            matched[node_of(vote[me])] = matched[node_of(vote[me])] | stored[me]
        :: else
        fi }
}

inline propose(entry) { stored[me] = stored[me] | entry; sent[vote[me]] = stored[me] }

inline commit_up_to(position) {
    commit[me] = position;
    /* Property: all commits are prefixes of one log. */
    assert(is_prefix(commit[me], acknowledged) || is_prefix(acknowledged, commit[me]));
    acknowledged = acknowledged | commit[me]
}

inline lead() {
    if
    :: d_step { granted[me] ->
        /* Property: a new leader has every committed entry, unless its successor has committed already. */
        assert(includes(stored[me], acknowledged) || acknowledged > write_entry(vote[me]));
        role[me] = leader; granted[me] = false;
        propose(blank_entry(vote[me])) }
    :: d_step { role[me] == leader && writes < WRITES && !includes(stored[me], write_entry(vote[me])) ->
        writes++;
        propose(write_entry(vote[me])) }
    :: d_step { commit[me] == 0 && matched[me] != 0 -> commit_up_to(before(write_entry(vote[me]), matched[me])) }
    :: d_step { commit[me] != 0 && matched[me] > commit[me] -> commit_up_to(matched[me]) }
    fi
}

/* No voter resumes as a leader or a candidate. */
inline restart_raft() {
#ifdef BUG_GRANTED_VOTE_NOT_SYNCED
    do
    :: !ends_in(vote[me], stored[me]) && (sent[vote[me]] == 0 || node_of(vote[me]) != me) -> vote[me]--
    :: else -> break
    od;
#endif
    step_down()
}

inline receive_vote(ballot) { d_step { may_grant(ballot) -> grant(ballot) } }

inline receive_heartbeat(ballot) { d_step { ballot != vote[me] && may_follow(ballot) -> save_vote(ballot) } }

inline receive_rejection(ballot) { d_step { may_adopt(ballot) -> save_vote(ballot) } }

/* One step of a voter without a lease. It can do all that false evidence or a timeout could make it do. */
inline elect_freely() {
    if
    :: d_step { may_campaign -> campaign() }
    :: for_any_ballot(receive_vote)
    :: for_any_ballot(receive_heartbeat)
    :: for_any_ballot(receive_rejection)
    fi
}
