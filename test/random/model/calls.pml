/*
 * A model of one idempotency record and its external call, for Spin.  test/random/model/calls checks it.
 *
 * Two workers, two operators, a service and a provider act on the record, and a standby may be promoted once.  Each
 * d_step is one transaction or one message, and prints the SQL function that it stands for, so a counterexample reads
 * like a log.  The model follows the rules in sql/plain/33_rules.sql, sql/parts/37_call.sql and
 * sql/parts/39_worker.sql.  It checks that design, and not the code.  It leaves out:
 *
 *	- liveness, clock skew, and the expiry of completed records;
 *	- idem.max_tries, which makes a record UNKNOWN sooner;
 *	- a refusal that the provider stores under the call key, and later forgets;
 *	- a second idem_before_call in one attempt.  The SQL accepts that, and idem_defer with not_sent then removes the
 *	  mark of the first call too.  The packages mark one call in each attempt.
 *
 * Two macros choose the kind of call:
 *
 *	REQUEST		a client's request makes the call, and retries it.  Otherwise the service schedules it
 *	DEDUP		the provider deduplicates, and the call has a dedup_window
 *
 * With RESTORE, the standby is a backup, and its promotion begins the procedure of docs/recovery.md.  That variant has
 * a consumer in place of the service.  It has no operators, since the procedure does not bring their verdicts back.
 *
 * NO_FAILOVER keeps the standby out of a counterexample.  Each other macro in an #ifdef plants a fault or breaks an
 * assumption.  test/random/model/calls describes them.
 */

/* ---- time, in ticks ---- */

#define TIMEOUT			1		/* the call's timeout */
#define CALL_MARGIN		1		/* idem.call_margin: the lease ends so long after the deadline */
#define TRANSIT			2		/* the longest time from send to the provider */
#define BACKOFF			1
#define HOLD			2		/* for how long a worker defers a call while it repeats settle */
#define DELAY			1		/* of idem_schedule */

#ifdef SHORT_GRACE
#define CALL_GRACE		1
#else
#define CALL_GRACE		TRANSIT	/* idem.call_grace */
#endif

#ifdef DEDUP
#define DEDUP_WINDOW	4
#else
#define DEDUP_WINDOW	0
#endif

/* for how long the provider remembers the call key */
#if defined(DEDUP) && !defined(LONG_WINDOW)
#define MEMORY			(DEDUP_WINDOW + TRANSIT)
#else
#define MEMORY			DEDUP_WINDOW
#endif

/* ---- the record ---- */

mtype:State = { ABSENT, IN_PROGRESS, UNKNOWN, COMPLETED };

/* what a completed record says */
mtype:Response = { NO_RESPONSE, DONE, NOT_APPLIED, CANCELLED, MISTAKE };

#define NOBODY	255

/* A time is the number of ticks until then, and 0 once it has passed. */
typedef Record {
	mtype:State state = ABSENT;
	mtype:Response response = NO_RESPONSE;
	byte	owner = NOBODY;		/* the worker that knows the present attempt's number */
	bool	yielded;
	bool	is_postponed;		/* idem_postpone has moved the lease of the present attempt */
	bool	is_marked;			/* call_started_at is set */
	bool	may_expire;			/* expires_at is set */
	byte	lease_expires_at;
	byte	dedup_until;
	byte	messages;			/* RESTORE: how many the inbox has */
	byte	grace_ends_at		/* call_deadline + call_grace */
}

Record	record;					/* on the primary */
Record	standby;

#define may_call(duration)	(!record.is_marked || record.dedup_until > duration)
#define is_stale			(record.state == IN_PROGRESS && record.lease_expires_at == 0 && !is_paused)
#define has_ended			(record.yielded || record.is_postponed || record.lease_expires_at == 0)
#define is_waiting			(record.state == IN_PROGRESS && has_ended)
#define is_past_grace		(record.grace_ends_at == 0)

#ifdef NO_FENCING
#define owns(worker)		(record.state != ABSENT)
#else
#define owns(worker)		(record.owner == worker)
#endif

/* ---- the others ---- */

mtype:Step = { IDLE, CLAIMED, CONFIRMED, AWAITING, ANSWERED, NO_ANSWER, NOT_SENT };

typedef Worker {
	mtype:Step step = IDLE;
	bool	is_in_request;		/* in run, and not in recovery */
	byte	deadline;
	byte	in_transit			/* ticks + 1 that its last request may still take; 0: none is on its way */
}

Worker	workers[2];
bool	has_evidence[2];		/* an operator has found that the provider has not acted */
byte	provider_remembers;
bool	was_promoted;
bool	is_paused;				/* for a recovery, during which no worker runs */

/* ---- what is checked ---- */

byte	acts;					/* how often the provider has acted */
bool	is_promised;			/* the service was told that the call is scheduled, and nobody has ended it */
bool	was_completed;			/* after that, idem_withdraw may let the record expire */
bool	was_told_cancelled;		/* the service was told that the call will not be made */
byte	due_at;					/* the time that the service has asked for */
bool	was_early;

#define says_not_done	(was_told_cancelled || record.response == NOT_APPLIED || record.response == CANCELLED)

#define AT_MOST_ONCE	(acts <= 1)
#define NEVER_VANISHES	(!is_promised || record.state != ABSENT)
#define TRUE_VERDICTS	((!says_not_done || acts == 0) && (record.response != DONE || acts > 0))
#define NEVER_EARLY		(!was_early)

/* Not a property: its violation shows that the model has a completion after a deferral. */
#define NEVER_HELD		(!(workers[0].step == ANSWERED && owns(0) && record.state == IN_PROGRESS && record.yielded))

/* Likewise, for an answer that comes after idem_postpone. */
#define NEVER_LATE		(!(record.is_postponed && record.response == DONE && record.owner == 0 && !is_past_grace))

#ifndef PROPERTY
#define PROPERTY		(AT_MOST_ONCE && NEVER_VANISHES && TRUE_VERDICTS && NEVER_EARLY)
#endif

active proctype check()
{
end:
	atomic { !PROPERTY -> assert(false) }
}

/* ---- changes that several functions make ---- */

inline copy(to, from)
{
	to.state = from.state;
	to.response = from.response;
	to.owner = from.owner;
	to.yielded = from.yielded;
	to.is_postponed = from.is_postponed;
	to.is_marked = from.is_marked;
	to.may_expire = from.may_expire;
	to.lease_expires_at = from.lease_expires_at;
	to.dedup_until = from.dedup_until;
	to.messages = from.messages;
	to.grace_ends_at = from.grace_ends_at
}

/* A COMMIT that returns.  A step without this one is visible already, but a failover can undo it. */
inline wait_for_standby()
{
#if !defined(ASYNC_STANDBY) && !defined(RESTORE)
	copy(standby, record)
#else
	skip
#endif
}

/*
 * A new attempt number fences the last owner.  It also ends each repair that is bound to what the operator has checked:
 * by "until" for idem_retry, and by the attempt's number for idem_resolve and idem_withdraw.
 */
inline next_attempt(worker)
{
	record.state = IN_PROGRESS;
	record.response = NO_RESPONSE;
	record.owner = worker;
	record.is_postponed = false;
	standby.owner = (standby.owner == worker -> NOBODY : standby.owner);
#ifndef UNBOUND_REPAIRS
	has_evidence[0] = false;
	has_evidence[1] = false
#endif
}

inline remove_mark()
{
	record.is_marked = false;
	record.dedup_until = 0;
	record.grace_ends_at = 0
}

inline remove_record()
{
	record.state = ABSENT;
	record.owner = NOBODY;
	record.yielded = false;
	record.is_postponed = false;
	record.may_expire = false;
	record.lease_expires_at = 0;
	remove_mark()
}

inline yield(delay)
{
	record.yielded = true;
	record.lease_expires_at = delay
}

inline complete(with)
{
	record.state = COMPLETED;
	record.response = with;
	was_completed = true;
	is_promised = false
}

/* ---- workers ---- */

#define me	workers[id]

inline claim_and_mark()
{
	next_attempt(id);
	record.dedup_until = (record.is_marked -> record.dedup_until : DEDUP_WINDOW);
	record.is_marked = true;
	record.yielded = false;
	record.may_expire = false;
	record.lease_expires_at = TIMEOUT + CALL_MARGIN;
	record.grace_ends_at = TIMEOUT + CALL_GRACE;
	me.deadline = TIMEOUT
}

inline go_idle()
{
	me.step = IDLE;
	me.is_in_request = false;
	me.deadline = 0
}

#define may_resume			(is_stale && may_call(TIMEOUT))
#define may_claim_request	(record.state == ABSENT || may_resume)
#define is_running_owner	(owns(id) && record.state == IN_PROGRESS && !record.yielded)

/* In a request, NotSent counts like any other failure. */
#define has_no_answer		(me.step == NO_ANSWER || (me.step == NOT_SENT && me.is_in_request))

#ifdef FROZEN_WORKER
#define is_in_time			true
#else
#define is_in_time			(me.deadline > 0)
#endif

proctype worker(byte id)
{
end:
	do
#ifdef REQUEST
	:: d_step { me.step == IDLE && may_claim_request ->
		printf("worker %d: idem_try_insert, which marks the call\n", id);
		claim_and_mark();
		me.is_in_request = true;
		me.step = CLAIMED
	}
	:: d_step { me.step == ANSWERED && me.is_in_request && !owns(id) && may_claim_request ->
		printf("worker %d: idem_try_insert again, to store the answer that it has\n", id);
		claim_and_mark()
	}
#endif
	:: d_step { me.step == IDLE && may_resume ->
		printf("worker %d: idem_claim_calls, which marks the call\n", id);
		claim_and_mark();
		me.step = CLAIMED
	}
	:: d_step { me.step == IDLE && is_stale && !may_call(TIMEOUT) ->
		printf("worker %d: its claim makes the record UNKNOWN\n", id);
		record.state = UNKNOWN
	}
	/* The claim is rolled back first, so this may meet a later attempt whose lease is over too. */
	:: d_step { me.step == IDLE && is_stale ->
		printf("worker %d: its claim has failed, so idem_postpone\n", id);
#ifdef POSTPONE_IS_DEFER
		next_attempt(NOBODY);
		remove_mark();
		record.yielded = true;
#endif
		record.is_postponed = !record.yielded;
		record.may_expire = false;
		record.lease_expires_at = BACKOFF
	}
	:: d_step { me.step == CLAIMED && owns(id) ->
		printf("worker %d: idem_confirm\n", id);
#ifndef NO_CONFIRM
		wait_for_standby();
#endif
		me.step = CONFIRMED
	}
	:: d_step { me.step == CONFIRMED && is_in_time && me.in_transit == 0 ->
		printf("worker %d: sends the call\n", id);
		was_early = was_early || due_at > 0;
		me.in_transit = TRANSIT + 1;
		me.step = AWAITING
	}
	:: d_step { me.step == CLAIMED || me.step == CONFIRMED ->
		printf("worker %d: does not send the call\n", id);
		me.step = NOT_SENT
	}
	:: d_step { me.step == AWAITING ->
		printf("worker %d: gets no answer\n", id);
		me.step = NO_ANSWER
	}
	:: d_step { me.step == ANSWERED && owns(id) && (record.state == IN_PROGRESS || record.state == UNKNOWN) ->
		printf("worker %d: idem_complete\n", id);
		complete(DONE);
		go_idle()
	}
#ifdef DEDUP
	:: d_step { me.step == ANSWERED && !me.is_in_request ->
		printf("worker %d: settle fails, so it treats the answer as lost\n", id);
		me.step = NO_ANSWER
	}
	:: d_step { me.step == ANSWERED && !me.is_in_request && is_running_owner &&
			(record.lease_expires_at > 0 || may_call(0)) ->
		printf("worker %d: settle times out, so it calls idem_defer, and keeps the answer\n", id);
		yield(HOLD)
	}
#endif
	:: d_step { has_no_answer && is_running_owner ->
		printf("worker %d: idem_complete with a 500, by mistake\n", id);
		complete(MISTAKE);
		go_idle()
	}
	:: d_step { me.step == NOT_SENT && !me.is_in_request && is_running_owner ->
		printf("worker %d: idem_defer with not_sent\n", id);
		/* With a window, the mark may be that of an earlier attempt, which did get through. */
#if !defined(DEDUP) || defined(DEFER_REMOVES_ANY_MARK)
		remove_mark();
#endif
		yield(BACKOFF);
		go_idle()
	}
	:: d_step { has_no_answer && is_running_owner && (record.lease_expires_at > 0 || may_call(0)) ->
		printf("worker %d: idem_yield, or idem_defer\n", id);
		yield(BACKOFF);
		go_idle()
	}
	:: d_step { has_no_answer && owns(id) && record.state == IN_PROGRESS ->
		printf("worker %d: idem_mark_unknown\n", id);
		record.state = UNKNOWN;
		go_idle()
	}
	:: d_step { me.step != IDLE ->
		printf("worker %d: dies\n", id);
		go_idle()
	}
	od
}

/* ---- the provider, for the requests of one worker ---- */

proctype provider(byte id)
{
end:
	do
	:: d_step { me.in_transit > 0 ->
		if
		:: provider_remembers > 0 ->
			printf("provider: recognizes the key of worker %d\n", id)
		:: else ->
			printf("provider: acts for worker %d\n", id);
			acts = (acts == 0 -> 1 : 2);
			provider_remembers = MEMORY
		fi;
		me.in_transit = 0;
		me.step = (me.step == AWAITING -> ANSWERED : me.step)
	}
	:: d_step { me.in_transit > 0 ->
		printf("provider: refuses worker %d with a 429\n", id);
		me.in_transit = 0;
		me.step = (me.step == AWAITING -> NOT_SENT : me.step)
	}
	od
}

/* ---- the service, which schedules the call and may cancel it ---- */

#ifdef UNSCHEDULE_IGNORES_MARK
#define may_unschedule	is_waiting
#else
#define may_unschedule	(is_waiting && !record.is_marked)
#endif

/* A repeated idem_schedule or idem_unschedule writes nothing, so PostgreSQL would not make its COMMIT wait. */
inline commit_repeat()
{
#ifndef REPEAT_DOES_NOT_WAIT
	wait_for_standby()
#else
	skip
#endif
}

/* The service repeats each function until a COMMIT returns.  Before that, the wait for the standby may be cancelled. */
proctype service()
{
	do
	:: d_step { record.state == ABSENT ->
		printf("service: idem_schedule\n");
		record.state = IN_PROGRESS;
		yield(DELAY);
#ifdef SCHEDULE_MAY_EXPIRE
		record.may_expire = true;
#endif
		was_completed = false;
		due_at = DELAY
	}
	:: d_step { record.state != ABSENT ->
		printf("service: the COMMIT of idem_schedule returns, or that of its repeat\n");
		commit_repeat();
		is_promised = is_promised || !was_completed
	};
		break
	od;
end:
	atomic { may_unschedule ->
		printf("service: idem_unschedule\n");
		remove_record();
		is_promised = false
	};
end_repeat:
	do
	:: d_step { may_unschedule ->
		printf("service: idem_unschedule again, after a failover\n");
		remove_record();
		is_promised = false
	}
	:: d_step { record.state == ABSENT ->
		printf("service: the COMMIT of idem_unschedule returns, or that of its repeat\n");
		commit_repeat();
		was_told_cancelled = true
	};
		break
	od
}

/* ---- operators, and the status query ---- */

#define is_unsettled	(record.state == UNKNOWN && is_past_grace)
#define has_mistake		(record.response == MISTAKE && is_past_grace)

proctype operator(byte id)
{
end:
	do
	:: d_step { (is_unsettled || has_mistake) && acts == 0 && !has_evidence[id] ->
		printf("operator %d: finds nothing in the provider's log\n", id);
		has_evidence[id] = true
	}
	:: d_step { is_unsettled && has_evidence[id] ->
		printf("operator %d: idem_retry\n", id);
		next_attempt(NOBODY);
		remove_mark();
		yield(0);
		wait_for_standby()
	}
	:: d_step { is_unsettled && has_evidence[id] ->
		printf("operator %d: idem_resolve with not_applied, or ask returns a refusal\n", id);
		complete(NOT_APPLIED);
		wait_for_standby()
	}
	:: d_step { is_unsettled && acts > 0 ->
		printf("operator %d: idem_resolve with completed, or ask returns the result\n", id);
		complete(DONE);
		wait_for_standby()
	}
	:: d_step { has_mistake && has_evidence[id] ->
		printf("operator %d: idem_withdraw with evidence\n", id);
		next_attempt(NOBODY);
		remove_mark();
		yield(0);
		record.may_expire = true;
		wait_for_standby()
	}
	:: d_step { has_mistake ->
		printf("operator %d: idem_withdraw\n", id);
		next_attempt(NOBODY);
		yield(0);
		record.state = (may_call(0) -> IN_PROGRESS : UNKNOWN);
		wait_for_standby()
	}
	:: d_step { is_waiting ->
		printf("operator %d: idem_cancel\n", id);
		if
		:: record.is_marked -> record.state = UNKNOWN
		:: else -> complete(CANCELLED)
		fi;
		wait_for_standby()
	}
	:: d_step { record.response == CANCELLED ->
		printf("operator %d: idem_withdraw, which undoes idem_cancel\n", id);
		next_attempt(NOBODY);
#ifndef UNDO_IS_ANY_WITHDRAWAL
		record.yielded = true;
		record.may_expire = false;
#else
		yield(0);
		record.may_expire = true;
#endif
		is_promised = true;
		wait_for_standby()
	}
	od
}

/* ---- a recovery from a backup ---- */

bool	was_asked;				/* idem_retry has audited the call since the pause */
bool	is_doubted;				/* it is UNKNOWN because of the restore, and its window is not over */
byte	lost_messages;			/* how many the original's inbox had */

#define is_unasked		(is_paused && ((record.state == IN_PROGRESS && !was_asked) || is_doubted))
#define is_stopped(id)	(workers[id].step == IDLE && workers[id].in_transit == 0)

#ifdef UNSCHEDULE_DOES_NOT_WAIT
#define unschedule_waits	false
#else
#define unschedule_waits	is_unasked
#endif

/* Its first message schedules the call, and its second one cancels it. */
proctype consumer()
{
end:
	do
	:: d_step { record.messages == 0 ->
		printf("consumer: idem_schedule\n");
		record.messages = 1;
		record.state = IN_PROGRESS;
		yield(DELAY);
		due_at = DELAY;
		is_promised = true
	}
	:: d_step { record.messages == 1 && !unschedule_waits ->
		printf("consumer: idem_unschedule\n");
		record.messages = 2;
		if
		:: may_unschedule ->
			remove_record();
			is_promised = false;
			was_told_cancelled = true
		:: else
		fi
	}
	od
}

proctype recovery()
{
end_before:
	d_step { is_stopped(0) && is_stopped(1) ->
		printf("the backup is restored, and paused\n");
		lost_messages = record.messages;
		copy(record, standby);
		is_promised = (record.state == IN_PROGRESS);
		is_paused = true
	};
end:
	do
	:: d_step { record.state == IN_PROGRESS && !was_asked && is_past_grace ->
		printf("lost-calls: idem_mark_unknown\n");
		record.state = UNKNOWN;
		is_doubted = (DEDUP_WINDOW == 0 || may_call(0))
	}
	:: d_step { is_unsettled && acts > 0 ->
		printf("lost-calls: ask returns the result\n");
		complete(DONE);
		is_doubted = false
	}
	:: d_step { is_doubted && acts == 0 ->
		printf("lost-calls: ask finds nothing, so idem_retry\n");
		next_attempt(NOBODY);
		remove_mark();
#ifdef RETRY_FORGETS_DUE_TIME
		yield(0);
#else
		record.yielded = true;
#endif
		is_doubted = false;
		was_asked = true
	}
	:: d_step { record.messages >= lost_messages && !is_unasked ->
		printf("idem_resume\n");
		is_paused = false
	};
		break
	od
}

/* ---- the clock, the sweep and the standby ---- */

#define count_down(time)	time = (time > 0 -> time - 1 : 0)

inline age(row)
{
	count_down(row.lease_expires_at);
	count_down(row.dedup_until);
	count_down(row.grace_ends_at)
}

proctype server()
{
end:
	do
	/* A request arrives within TRANSIT, or never. */
	:: d_step { workers[0].in_transit != 1 && workers[1].in_transit != 1 ->
		printf("a tick passes\n");
		age(record);
		age(standby);
		count_down(workers[0].deadline);
		count_down(workers[1].deadline);
		count_down(workers[0].in_transit);
		count_down(workers[1].in_transit);
		count_down(provider_remembers);
		count_down(due_at)
	}
	:: d_step { is_stale && record.may_expire ->
		printf("idem_sweep removes the record\n");
		remove_record();
		wait_for_standby()
	}
	:: d_step {
		printf("the standby catches up\n");
		copy(standby, record)
	}
#if !defined(NO_FAILOVER) && !defined(RESTORE)
	:: d_step { !was_promoted ->
		printf("the standby is promoted\n");
		was_promoted = true;
		copy(record, standby)
	}
#endif
	od
}

init
{
	atomic {
		run server();
		run worker(0);
		run worker(1);
		run provider(0);
		run provider(1);
#ifdef RESTORE
		run consumer();
		run recovery()
#else
		run operator(0);
		run operator(1);
#ifndef REQUEST
		run service()
#endif
#endif
	}
}
