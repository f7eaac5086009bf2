/*
 * A model of one lane with three jobs, two relays, and a producer that commits the jobs in any order. Options add a
 * failed attempt, a killed relay, an expired lease, database crashes, and an operator who cancels the second job or
 * discards it when it is dead.
 *
 * The model follows PostgreSQL's behavior. A statement sees the snapshot taken at its start. A row lock is taken,
 * skipped or waited for, and a locked row is read again in its newest committed version. If two transactions start
 * jobs, a unique index makes the second wait for the first, or fail. A crash aborts every open transaction and loses
 * asynchronous commits that have not been flushed.
 *
 * Spin checks every interleaving for these properties:
 *   - At most one job runs.
 *   - No job starts while the statement that starts it can see an unfinished job with a lower id.
 *   - A result is only written for the newest claim of its job.
 *   - No job is stranded, which would be an invalid end state.
 *   - Unless a lease expires, no job starts while a relay has an open request for another job.
 *
 * Each of these options breaks the protocol, and the check must find the error:
 *   -DONE_SNAPSHOT    Both statements of a settle use the first one's snapshot. A job is stranded.
 *   -DNO_HOLDER_LOCK  A claim blocks jobs without locking the holder. A job is stranded.
 *   -DSTALE_HOLDER    A claim starts a job that was running in its snapshot but has stopped since. That job
 *                     overtakes a job with a lower id.
 *   -DNO_FENCE        A settle matches by id alone. A late result ends the claim of another relay.
 *   -DSOLE_ABOVE      A claim assumes that its due job is alone in the lane if it sees no higher id. That job
 *                     overtakes a job with a lower id.
 *   -DFROM_ENDED      A settle looks for the next job only among higher ids than the settled job, in order to skip the
 *                     lane's dead index entries. A job with a lower id that committed late is stranded.
 *   -DONCE            An operator advances the lane only in the transaction of the change. A job is stranded, because
 *                     a job with a lower id that commits late can run and finish without seeing the change.
 *   -DLOCKED_AGAIN    Like -DONCE, but the operator locks the lane again after the change and unblocks the locked job.
 *                     If there was no job to lock, a job that is inserted at that moment is stranded.
 *   -DASYNCHRONOUS    Claims commit asynchronously. A job starts while another job's request is still open.
 *   -DREUSED_TOKEN    The fencing token is the row's counter of claims, which a crash resets. The result of a lost
 *                     claim ends a newer one.
 */
#define JOBS 3

/* The maximum number of times that each fault may occur. */
#ifndef FAILS
#define FAILS 0
#endif
#ifndef KILLS
#define KILLS 0
#endif
#ifndef EXPIRIES
#define EXPIRIES 0
#endif
/* Crashes of the database. A killed relay counts under KILLS. */
#ifndef CRASHES
#define CRASHES 0
#endif

mtype = { absent, pending, blocked, running, dead, done };

mtype state[JOBS + 1] = absent;  /* committed */
byte locker[JOBS + 1];           /* who has the row locked: a relay's number, OPERATOR, or 0 */
byte owner[JOBS + 1];            /* locked_by */
byte token[JOBS + 1];            /* the fencing token, together with the owner */
bool expired[JOBS + 1];
byte starting;                   /* the relay with an uncommitted start in the unique index */
byte open[4];                    /* for each relay: the job with an open request or an unwritten outcome */
byte fails = FAILS, kills = KILLS, expiries = EXPIRIES, crashes = CRASHES;

#define OPERATOR 3
#define request open[me]
#define HOLDS(s) ((s) == pending || (s) == blocked || (s) == running || (s) == dead)
#define WAITS(s) ((s) == pending || (s) == blocked)
#define ALL_DONE (state[1] == done && state[2] == done && state[3] == done)
#define ANY_PENDING (state[1] == pending || state[2] == pending || state[3] == pending)
/* Whether the unique index on running rows allows a start by `me`, in a transaction that ends job `ended`. */
#define INDEX_FREE (starting == 0 && (state[1] != running || ended == 1) && (state[2] != running || ended == 2) \
                    && (state[3] != running || ended == 3))
/* A running job stays the holder only while it runs, because a job with a lower id may have committed meanwhile. */
#ifdef STALE_HOLDER
#define STILL_HOLDER true
#else
#define STILL_HOLDER (state[holder] == running || seen[holder] != running)
#endif
#define EXPIRED(j) (expired[j] && state[j] == running)

#if CRASHES
/* The state on disk, which survives a crash: everything up to the last synchronous commit. */
mtype disk_state[JOBS + 1] = absent;
byte disk_owner[JOBS + 1], disk_token[JOBS + 1];
byte busy[4];      /* who is in a transaction, which a crash would undo */
byte issued;       /* the number of claims, including lost ones */
byte newest[JOBS + 1];  /* the newest claim of each job, by that number */

#define BEGIN busy[me] = 1
#define END busy[me] = 0

inline flush() {
    disk_state[1] = state[1]; disk_owner[1] = owner[1]; disk_token[1] = token[1];
    disk_state[2] = state[2]; disk_owner[2] = owner[2]; disk_token[2] = token[2];
    disk_state[3] = state[3]; disk_owner[3] = owner[3]; disk_token[3] = token[3]
}
#ifdef REUSED_TOKEN
#define NEW_TOKEN(j) token[j]++
#else
#define NEW_TOKEN(j) token[j] = issued
#endif
#define ISSUE(j) issued++; newest[j] = issued; my_claim = issued
#define IS_NEWEST (newest[ended] == my_claim)
/* Jobs without an entity key have no lane: their claims may be lost, and their requests may overlap. */
#ifdef UNORDERED
#define NO_OTHER_OPEN(j) true
#else
#define NO_OTHER_OPEN(j) (open[3 - me] == 0 || open[3 - me] == j)
#endif
#else
#define BEGIN skip
#define END skip
#define flush() skip
#define NEW_TOKEN(j) token[j]++
#define ISSUE(j) skip
#define IS_NEWEST (token[ended] == my_token)
#define NO_OTHER_OPEN(j) (EXPIRIES + KILLS > 0 || open[3 - me] == 0)
#endif

inline take_snapshot() {
    d_step { seen[1] = state[1]; seen[2] = state[2]; seen[3] = state[3] }
}

/* Sets `holder` to the snapshot's running job, or else to the lowest job that holds the lane, or else to 0. */
inline find_holder() {
    d_step {
        holder = 0;
        if
        :: seen[1] == running -> holder = 1
        :: seen[2] == running -> holder = 2
        :: seen[3] == running -> holder = 3
        :: else ->
            if
            :: HOLDS(seen[1]) -> holder = 1
            :: !HOLDS(seen[1]) && HOLDS(seen[2]) -> holder = 2
            :: !HOLDS(seen[1]) && !HOLDS(seen[2]) && HOLDS(seen[3]) -> holder = 3
            :: else -> skip
            fi
        fi
    }
}

/* Finds the lowest job in the snapshot that holds the lane, even if another job is running. 0 means none. */
#ifdef FROM_ENDED
#define FOUND(j) (HOLDS(seen[j]) && j > ended)
#else
#define FOUND(j) HOLDS(seen[j])
#endif
inline find_lowest() {
    holder = (FOUND(1) -> 1 : (FOUND(2) -> 2 : (FOUND(3) -> 3 : 0)))
}

/* A claim skips the holder lookup if it has locked one due job and its snapshot shows no other job in the lane. */
#ifdef SOLE_ABOVE
#define OTHER(k, j) (k > j && HOLDS(seen[k]))
#else
#define OTHER(k, j) (k != j && HOLDS(seen[k]))
#endif
#define SOLE(j) (is_due[j] && is_due[1] + is_due[2] + is_due[3] == 1 && !OTHER(1, j) && !OTHER(2, j) && !OTHER(3, j))
inline find_holder_to_claim() {
    d_step {
        holder = (SOLE(1) -> 1 : (SOLE(2) -> 2 : (SOLE(3) -> 3 : 0)));
        if :: holder == 0 -> find_holder() :: else fi
    }
}

inline release_locks() {
    if :: locker[1] == me -> locker[1] = 0 :: else fi;
    if :: locker[2] == me -> locker[2] = 0 :: else fi;
    if :: locker[3] == me -> locker[3] = 0 :: else fi;
    if :: starting == me -> starting = 0 :: else fi
}

/* Locks a row that is due in the snapshot, if it is not locked and still due. */
inline lock_due(j) {
    if
    :: seen[j] == pending && locker[j] == 0 && state[j] == pending -> locker[j] = me; is_due[j] = true
    :: else -> is_due[j] = false
    fi
}

/* Resets the variables of a transaction, so that states which differ only in them become one. */
inline reset() {
    is_due[1] = false; is_due[2] = false; is_due[3] = false;
    seen[1] = absent; seen[2] = absent; seen[3] = absent;
    holder = 0; started = 0; unblocked = 0; ended = 0; has_lock = false; failed = false; outcome = absent;
    END
}

/* Inserts into the unique index. Fails with a unique violation, or a lock timeout if another start is uncommitted. */
inline enter_index(j) {
    do
    :: atomic { INDEX_FREE -> starting = me; started = j; break }
    :: atomic { !INDEX_FREE -> failed = true; break }
    od;
    skip
}

inline check_one_runs() {
    assert((state[1] == running) + (state[2] == running) + (state[3] == running) <= 1)
}

inline check_order(j) {
    assert(j < 2 || !HOLDS(seen[1]) || ended == 1);
    assert(j < 3 || !HOLDS(seen[2]) || ended == 2)
}

/* Commits the start of `started` and opens its request. */
inline commit_start() {
    ISSUE(started);
    NEW_TOKEN(started);
    assert(NO_OTHER_OPEN(started));
    state[started] = running; owner[started] = me; expired[started] = false;
    request = started; my_token = token[started]
}

inline claim() {
    d_step { BEGIN; take_snapshot() }
    /* SKIP LOCKED does not wait, so locking all three rows is one atomic step. */
    d_step { lock_due(1); lock_due(2); lock_due(3) }
    find_holder_to_claim();
    ended = 0; started = 0; failed = false;
#ifdef NO_HOLDER_LOCK
    has_lock = holder != 0;
#else
    atomic {
        if
        :: (holder != 0 && (locker[holder] == 0 || locker[holder] == me) && HOLDS(state[holder]) && STILL_HOLDER) ->
            locker[holder] = me; has_lock = true
        :: else -> has_lock = false
        fi
    }
#endif
    if
    :: has_lock && WAITS(state[holder]) -> check_order(holder); enter_index(holder)
    :: else
    fi;
    skip;
    d_step {
        if
        :: has_lock && !failed ->
            if :: started -> commit_start() :: else fi;
            if :: is_due[1] && holder != 1 -> state[1] = blocked :: else fi;
            if :: is_due[2] && holder != 2 -> state[2] = blocked :: else fi;
            if :: is_due[3] && holder != 3 -> state[3] = blocked :: else fi;
#ifndef ASYNCHRONOUS
            if :: started -> flush() :: else fi
#endif
        :: else
        fi;
        release_locks(); reset(); check_one_runs()
    }
}

/* The second statement of a settle, a reclaim or an operation. The first one changed job `ended` to `outcome`; 0 means
   none. The statement does not look for a running job. */
inline advance(may_chain) {
#ifndef ONE_SNAPSHOT
    take_snapshot();
#endif
    seen[ended] = outcome;
    d_step { find_lowest() };
    started = 0; unblocked = 0; failed = false;
    if
    :: (holder != 0 && holder != ended && (seen[holder] == blocked || (may_chain && seen[holder] == pending))) ->
        /* Waits for the row and reads it again. A settle that waits for an operator ends with a lock timeout. */
        do
        :: atomic { locker[holder] == 0 || locker[holder] == me -> locker[holder] = me; break }
        :: atomic { locker[holder] == OPERATOR && me != OPERATOR -> failed = true; break }
        od;
        if
        :: !failed && (state[holder] == blocked || (may_chain && state[holder] == pending)) ->
            if
            :: may_chain -> check_order(holder); enter_index(holder)
            :: else -> unblocked = holder
            fi
        :: else
        fi
    :: else
    fi
}

inline commit_settle() {
    d_step {
        state[ended] = outcome; owner[ended] = 0; expired[ended] = false; request = 0; my_token = 0;
        if :: unblocked -> state[unblocked] = pending :: else fi;
        if :: started -> commit_start() :: else fi;
        flush(); release_locks(); reset(); chain = false; check_one_runs()
    }
}

inline settle() {
    if
    :: outcome = done
    :: atomic { fails > 0 -> fails--; outcome = pending }
    fi;
#if defined(CANCEL) || defined(DISCARD) || CRASHES
    chain = (me == 1);  /* to limit the number of states: only one relay chains */
#else
    if :: chain = true :: chain = false fi;
#endif
    do
    ::  d_step { BEGIN; take_snapshot() }
        ended = request;
        atomic { locker[ended] == 0 -> locker[ended] = me };
        if
#ifdef NO_FENCE
        :: state[ended] == running ->
#else
        :: state[ended] == running && owner[ended] == me && token[ended] == my_token ->
#endif
            assert(IS_NEWEST);
            advance(chain);
            if
            :: failed -> d_step { release_locks(); seen[1] = absent; seen[2] = absent; seen[3] = absent; holder = 0;
                                  unblocked = 0; ended = 0; has_lock = false; failed = false; chain = false; END }
            :: else -> commit_settle(); break
            fi
        :: else -> /* fenced out */
            d_step { release_locks(); ended = 0; outcome = absent };
#ifndef UNORDERED
            /* The second statement still runs, and another relay may be running a job of the lane. */
            advance(chain);
#endif
            if
            :: failed -> d_step { release_locks(); reset(); chain = false }
            :: !failed && started + unblocked != 0 -> commit_settle(); break
            :: else -> d_step { release_locks(); request = 0; my_token = 0; reset(); chain = false }; break
            fi
        fi
    od
}

inline reclaim() {
    take_snapshot();
    ended = 0;
    atomic {
        if
        :: EXPIRED(1) && locker[1] == 0 -> ended = 1; locker[1] = me
        :: EXPIRED(2) && locker[2] == 0 -> ended = 2; locker[2] = me
        :: EXPIRED(3) && locker[3] == 0 -> ended = 3; locker[3] = me
        :: else
        fi
    };
    if
    :: ended -> outcome = pending; advance(false); commit_settle()
    :: else -> d_step { reset() }
    fi
}

proctype Relay(byte me) {
    mtype seen[JOBS + 1] = absent, outcome;
    bool is_due[JOBS + 1];
    byte holder, my_token, started, unblocked, ended;
    bool has_lock, chain, failed;
#if CRASHES
    byte my_claim, other, other_token, other_claim, swap;
#endif
    do
    :: request == 0 && ANY_PENDING -> claim()
    :: request == 0 && (EXPIRED(1) || EXPIRED(2) || EXPIRED(3)) -> reclaim()
    :: request != 0 -> settle()
    /* The relay is killed while sending, so the job is never settled and its lease expires. The restarted process
       has a different name. */
    :: atomic { request != 0 && kills > 0 ->
                kills--; expired[request] = (owner[request] == me && state[request] == running);
                request = 0; my_token = 0 }
    /* The relay is frozen or disconnected, so the lease expires and the result is written late. */
    :: atomic { request != 0 && expiries > 0 && owner[request] == me && state[request] == running ->
                expiries--; expired[request] = true }
#if CRASHES && defined(UNORDERED)
    /* A second slot: one request stays open while the relay continues with the other. */
    :: d_step { request + other != 0 ->
                swap = request; request = other; other = swap;
                swap = my_token; my_token = other_token; other_token = swap;
                swap = my_claim; my_claim = other_claim; other_claim = swap; swap = 0 }
    :: ALL_DONE && request == 0 && other == 0 -> break
#else
    :: ALL_DONE && request == 0 -> break
#endif
    od
}

#if defined(CANCEL) || defined(DISCARD)
/* Locks the lane by locking its holder, and repeats until a new snapshot shows the same holder. */
inline lock_lane() {
    last = 0;
    do
    ::  take_snapshot();
        seen[ended] = outcome;
        find_holder();
        if
        :: holder == 0 -> break
        :: else ->
            atomic { locker[holder] == 0 || locker[holder] == me -> locker[holder] = me };
            if
            :: HOLDS(state[holder]) && holder == last -> break
            :: HOLDS(state[holder]) && holder != last -> last = holder
            :: else -> last = 0
            fi
        fi
    od;
    last = 0
}

/* Cancels or discards the second job, unless that job is running or done. */
proctype Operator(byte me) {
    mtype seen[JOBS + 1] = absent, outcome;
    bool is_due[JOBS + 1];
    byte holder, my_token, started, unblocked, ended, last;
    bool has_lock, chain, failed;

    lock_lane();
    atomic { locker[2] == 0 || locker[2] == me -> locker[2] = me };
    if
    :: state[2] == pending || state[2] == blocked || state[2] == dead ->
        ended = 2; outcome = done;
#ifdef LOCKED_AGAIN
        lock_lane();
        if :: holder != 0 && state[holder] == blocked -> unblocked = holder :: else fi;
        commit_settle()
#else
        advance(false);
        commit_settle();
#ifndef ONCE
        /* Once the lane is locked again, every transaction that began before the commit above has ended. Later
           transactions see the change. */
        lock_lane();
        advance(false);
        commit_settle()
#endif
#endif
    :: else -> d_step { release_locks(); reset() }
    fi
}
#endif

proctype Producer() {
    do
    :: d_step { state[1] == absent -> state[1] = pending; flush() }
    :: d_step { state[2] == absent -> state[2] = pending; flush() }
    :: d_step { state[3] == absent -> state[3] = pending; flush() }
    :: state[1] != absent && state[2] != absent && state[3] != absent -> break
    od
}

#if CRASHES
/* Crashes PostgreSQL, but only between transactions: retrying an aborted transaction equals starting later. */
active proctype Database() {
    end: do
    :: d_step { crashes > 0 && busy[1] + busy[2] == 0 ->
                crashes--;
                state[1] = disk_state[1]; owner[1] = disk_owner[1]; token[1] = disk_token[1];
                state[2] = disk_state[2]; owner[2] = disk_owner[2]; token[2] = disk_token[2];
                state[3] = disk_state[3]; owner[3] = disk_owner[3]; token[3] = disk_token[3] }
    od
}
#endif

init {
    atomic {
#ifdef UNORDERED
        state[2] = done; state[3] = done; flush();
#endif
        run Producer(); run Relay(1); run Relay(2);
#ifdef CANCEL
        state[2] = pending; state[3] = blocked; run Operator(OPERATOR)
#endif
#ifdef DISCARD
        state[2] = dead; run Operator(OPERATOR)
#endif
    }
}
