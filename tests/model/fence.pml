/* The fencing protocol of docs/internals/proxy.md, in discrete time. tests/model/check explores every state.
 *
 * An active program holds a lease, and a standby waits for its key. At any moment, either can lose or regain its
 * network, the program can freeze, and the store can pause, elect a leader or be replaced by a restored cluster.
 * Heartbeats and their responses are delayed or lost, and a proposed expiry commits at any later time.
 *
 * The model assumes that clocks run at one rate, and that the program stops at its deadline. A foreign SIGCONT and
 * the first instant of a resumed host break the second assumption. Each BUG_* flag plants a bug.
 */
#define FENCE  4 /* The fence's TTL. */
#define USABLE 3 /* How long a heartbeat lets the program run. */
#define TTL    7 /* The TTL that the program asked for. */
#define GRACE  2 /* How long a standby must wait for a silent program. */

#define count(timer, limit) timer = (timer < limit -> timer + 1 : timer)

/* The environment. */
bool store_up = true, active_linked = true, standby_live = true, frozen, restored;
/* The active program and its proxy. */
mtype = { none, request, confirmed, rejected, alive, expiring, ended };
byte may_run = USABLE, unresponsive, heartbeat_age;
mtype heartbeat = none;
bool killed, write_in_flight;
/* The leader. Its timers count only while the store is up. */
mtype lease = alive;
byte silence, waited;
bool standby_active;
/* Observers, which the protocol does not read. */
byte uptime_since_renewal, standby_healthy_for, only_active_failed_for;

#define running (!killed && may_run > 0)
#ifdef BUG_NO_STANDBY_NEEDED
#define standby_waits true
#elif defined(BUG_STANDBY_IGNORED)
#define standby_waits false
#else
#define standby_waits (waited >= GRACE)
#endif
#define expiry_due (store_up && lease == alive && (silence >= TTL || silence >= FENCE && standby_waits))
#define commit_due (store_up && lease == expiring)
#define takeover_due (store_up && standby_live && lease == ended && !standby_active)
#define only_active_failed (store_up && standby_live && (!active_linked || killed) && !standby_active)

inline check_somebody_gains() { assert(standby_live && standby_healthy_for >= GRACE) }

active proctype system() {
end:
    do
    /* Time passes. The leader and the standby act promptly, but a commit can be slow. */
    :: d_step { !expiry_due && !takeover_due ->
        may_run = (may_run > 0 -> may_run - 1 : 0);
        if :: heartbeat != none -> count(heartbeat_age, USABLE) :: else fi;
        if :: frozen && running -> count(unresponsive, FENCE) :: else fi;
        if
        :: store_up ->
            count(silence, TTL);
            count(uptime_since_renewal, TTL);
            if :: standby_live -> count(waited, GRACE); count(standby_healthy_for, GRACE) :: else fi
        :: else ->
#ifdef BUG_OUTAGE_COUNTS
            count(silence, TTL);
#endif
            skip
        fi;
        only_active_failed_for = (only_active_failed && !commit_due -> only_active_failed_for + 1 : 0);
        /* Property: a healthy standby takes over within the fence's TTL and one commit. */
        assert(only_active_failed_for <= FENCE) }

    /* Faults, and their ends. */
    :: d_step { store_up = !store_up }
    :: d_step { active_linked = !active_linked; only_active_failed_for = 0 }
    :: d_step { standby_live = !standby_live; waited = 0; standby_healthy_for = 0; only_active_failed_for = 0 }
    :: d_step { frozen = !frozen; unresponsive = 0 }
    :: d_step { killed = true }
    :: d_step { !restored -> restored = true }
    :: d_step { /* An election, which drops an expiry that has not committed. */
        lease = (lease == expiring -> alive : lease);
#ifdef BUG_NEW_LEADER_DOES_NOT_WAIT
        silence = FENCE; uptime_since_renewal = FENCE;
#else
        silence = 0;
#endif
        waited = 0; only_active_failed_for = 0 }

    /* The proxy. */
    :: d_step { !killed && heartbeat == none -> heartbeat = request }
    :: d_step { heartbeat != none -> heartbeat = none; heartbeat_age = 0 }
    :: d_step { heartbeat == confirmed && active_linked ->
#ifdef BUG_DEADLINE_FROM_RESPONSE
        heartbeat_age = 0;
#endif
        may_run = (USABLE - heartbeat_age > may_run -> USABLE - heartbeat_age : may_run);
        heartbeat = none; heartbeat_age = 0 }
    :: d_step { heartbeat == rejected && active_linked -> killed = true }
    :: d_step { killed && active_linked && store_up -> lease = ended }
    :: d_step { heartbeat == request && restored -> /* The restored cluster has the lease too. */
#ifdef BUG_CLUSTER_ID_IGNORED
        heartbeat = confirmed
#else
        killed = true
#endif
    }

    /* The leader. */
    :: d_step { heartbeat == request && active_linked && store_up ->
        if
        :: lease == ended -> heartbeat = rejected
        :: lease == alive && unresponsive >= FENCE && standby_waits -> check_somebody_gains(); heartbeat = rejected
#ifndef BUG_EXPIRING_LEASE_RENEWED
        :: lease == expiring -> skip
#endif
        :: else ->
            heartbeat = confirmed; silence = 0; uptime_since_renewal = 0; only_active_failed_for = 0;
            waited = (unresponsive > 0 -> waited : 0)
        fi }
    :: d_step { expiry_due ->
        /* Property: a lease ends early only for a successor, and no outage counts against it. */
        assert(uptime_since_renewal >= FENCE);
        if :: uptime_since_renewal < TTL -> check_somebody_gains() :: else fi;
        lease = expiring }
    :: d_step { commit_due -> lease = ended }
    :: d_step { takeover_due -> standby_active = true }

    /* Property: two never run at once, and no write of the old program follows its successor's. */
    :: d_step { running && !frozen -> assert(!standby_active); write_in_flight = true }
    :: d_step { write_in_flight && store_up ->
        bool commits;
#ifdef BUG_WRITE_UNCHECKED
        commits = true;
#else
        commits = (lease != ended);
#endif
        assert(!(commits && standby_active));
        commits = false; write_in_flight = false }
    od
}
