/*-------------------------------------------------------------------------
 *
 * kafka/program/flush.c
 *		Sending records at once.
 *
 * librdkafka gathers records for linger.ms, which can't be changed once a producer is made.  But
 * while rd_kafka_flush runs, it sends each record at once.  That function waits until the main thread
 * has taken all reports, so a thread calls it.
 *
 *-------------------------------------------------------------------------
 */
#include "private.h"

/* how long a flush lasts at most; longer than linger.ms */
#define FLUSH_MSEC	100

struct Flusher
{
	pthread_t	thread;
	pthread_mutex_t mutex;		/* protects the fields below */
	pthread_cond_t changed;
	rd_kafka_t *wanted;			/* producer to be flushed, or NULL */
	bool		ended;
};

/* Waits until a flush is wanted; NULL: never again. */
static rd_kafka_t *
wait_for_wish(Flusher *flusher)
{
	rd_kafka_t *rk;

	pthread_mutex_lock(&flusher->mutex);
	while (flusher->wanted == NULL && !flusher->ended)
		pthread_cond_wait(&flusher->changed, &flusher->mutex);
	rk = flusher->ended ? NULL : flusher->wanted;
	flusher->wanted = NULL;
	pthread_mutex_unlock(&flusher->mutex);
	return rk;
}

static void *
run_flushes(void *arg)
{
	Flusher    *flusher = arg;
	rd_kafka_t *rk;

	/*
	 * a record that is not sent by the end is older than linger.ms, and is sent as soon as
	 * possible
	 */
	while ((rk = wait_for_wish(flusher)) != NULL)
		rd_kafka_flush(rk, FLUSH_MSEC);
	return NULL;
}

/* Starts the thread, which waits for a flush to be wanted. */
Flusher *
relay_kafka_flusher_begin(void)
{
	Flusher    *flusher = allocated(calloc(1, sizeof(Flusher)));

	pthread_mutex_init(&flusher->mutex, NULL);
	pthread_cond_init(&flusher->changed, NULL);
	flusher->thread = start_thread(run_flushes, flusher);
	return flusher;
}

/* Ends the thread.  That waits for a flush that is running, so the main thread does not do it. */
void
relay_kafka_flusher_end(Flusher *flusher)
{
	if (flusher == NULL)
		return;
	pthread_mutex_lock(&flusher->mutex);
	flusher->ended = true;
	pthread_cond_signal(&flusher->changed);
	pthread_mutex_unlock(&flusher->mutex);
	pthread_join(flusher->thread, NULL);
	pthread_cond_destroy(&flusher->changed);
	pthread_mutex_destroy(&flusher->mutex);
	free(flusher);
}

/* Makes librdkafka send its records at once, also those that it gets while the flush lasts. */
void
relay_kafka_flush(RelayKafka *kafka)
{
	Flusher    *flusher = kafka->flusher;

	pthread_mutex_lock(&flusher->mutex);
	if (flusher->wanted == NULL)
		pthread_cond_signal(&flusher->changed);
	flusher->wanted = kafka->rk;
	pthread_mutex_unlock(&flusher->mutex);
}
