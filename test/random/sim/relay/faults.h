/*-------------------------------------------------------------------------
 *
 * faults.h
 *		Deliberate faults of the relay, each to be found by the simulator.
 *
 * A run has one at most (--fault NAME).  The second column is the invariant
 * that it is there to break.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_FAULTS_H
#define RELAY_FAULTS_H

#include "../simulator.h"

#define FAULT_LIST(F) \
	F(mark_unstored, "marked-is-stored", "a row that Kafka may have stored counts as stored") \
	F(trust_later, "marked-is-stored", "a row counts as stored when a later one of its partition is") \
	F(dirty_read, "no-ghost", "a read shows rows of transactions that have not committed") \
	F(hints_late, "all-published", "the hints are taken after the snapshot, and dropped") \
	F(no_sweep, "all-published", "a worker that starts reads only what it hears of") \
	F(forget_returned, "all-published", "rows that a failed stream gives back are not read again") \
	F(wait_forever, "all-published", "a producer of which nothing more comes is not rebuilt") \
	F(keep_probe, "all-published", "a probe that the brokers no longer know is not rebuilt") \
	F(keep_login, "new-connection", "a topic that was refused is tried again on the same connection") \
	F(forget_loss, "all-published", "the producers of a lost Kafka program are not rebuilt") \
	F(forget_answer, "all-published", "how many partitions a topic has is asked for, and the answer is dropped") \
	F(forget_key, "all-published", "rows deferred with a key are not read again") \
	F(forget_partition, "all-published", "rows deferred with a partition are not read again") \
	F(forget_backlog, "all-published", "the backlog is not read") \
	F(forget_old, "all-published", "old rows that a transaction has named are not read") \
	F(forget_unused, "all-published", "Kafka is not asked again about a missing topic that had no events for a while") \
	F(no_prepared, "all-published", "nobody asks for a sweep after COMMIT PREPARED") \
	F(no_late_read, "order", "rows that the snapshot shows below the positions are left for later") \
	F(pass_backlog, "order", "new rows go though the backlog has some of their key") \
	F(pass_burst, "order", "new rows go though the backlog has some of their topic") \
	F(mix_backlogs, "order", "a backlog sends rows that another one has not reached") \
	F(pass_forgotten, "order", "a topic that was forgotten for another begins with its newest rows") \
	F(no_gapless, "order", "a stream goes on after a row that it was refused for good") \
	F(pass_refused, "violations-counted", "a stream takes more rows after one that the library refused at once") \
	F(no_first_alone, "order", "many rows go to a partition that does not know the stream") \
	F(no_holds, "order", "a worker that starts does not read the parked rows") \
	F(late_block, "order", "a topic that no longer skips goes on before its parked rows are read") \
	F(no_hold, "order", "later rows of a key go on while one goes through the probe") \
	F(no_marks, "repeats", "acknowledgements are dropped, and their rows sent again") \
	F(big_window, "window", "the window is twice what was set") \
	F(outage_counts, "parked-alone", "a topic that takes nothing counts as an attempt of a row") \
	F(batch_counts, "parked-alone", "a row that was refused with others counts as refused alone") \
	F(retry_broken, "parked-at-once", "what can't be made into a record is tried again") \
	F(guess_topic, "known-first", "a topic is taken to be there before Kafka has said so") \
	F(keep_count, "known-first", "partition counts outlast a pause of the whole relay") \
	F(early_answer, "known-first", "the answer to a question from before a resume counts") \
	F(pass_pause, "paused", "rows of a topic go on while it is paused") \
	F(resume_never, "all-published", "a worker does not hear that a pause is over") \
	F(hold_others, "own-fault", "when keys have no room, the first topic is held, whoever filled it") \
	F(read_always, "not-in-vain", "the worker reads in each turn") \
	F(trust_read, "oldest-known", "a row that was read no longer counts as waiting") \
	F(no_sequence, "violations-counted", "brokers take batches in any order") \
	F(retry_never, "parked-or-published", "a row that was refused once is parked only by an operator")

enum
{
	FAULT_none,
	FAULT_LIST(FAULT_ENUM)
};

#endif							/* RELAY_FAULTS_H */
