/*-------------------------------------------------------------------------
 *
 * idem_standby.h
 *		How far the standbys have flushed the WAL.  Sessions and the relay both ask.
 *
 * What is visible here may be missing there: a commit's wait for the standby can be cancelled, or end
 * with a restart.  SyncRepWaitForLSN returns normally in those cases, so idem polls the position.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STANDBY_H
#define IDEM_STANDBY_H

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "replication/slot.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "utils/guc.h"
#include "utils/varlena.h"

#include "common/compat.h"

/* the position when there is no standby to wait for */
#define IDEM_NO_STANDBY		PG_UINT64_MAX

/* The end of the last record in the WAL. */
static inline XLogRecPtr
idem_wal_end(void)
{
	XLogRecPtr	end = GetXLogInsertRecPtr();
	uint64		header = XLogSegmentOffset(end, wal_segment_size) == SizeOfXLogLongPHD
		? SizeOfXLogLongPHD : SizeOfXLogShortPHD;

	/* at the start of a page: the last record ended before the page's header */
	return end % XLOG_BLCKSZ == header ? end - header : end;
}

/* A slot counts only while its standby is connected: its position outlives a restart, and so a failover. */
static inline XLogRecPtr
idem_slot_flushed(const char *name)
{
	XLogRecPtr	flushed = InvalidXLogRecPtr;
	ReplicationSlot *slot;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	slot = SearchNamedReplicationSlot(name, false);
	if (slot != NULL && SlotIsPhysical(slot))
	{
		SpinLockAcquire(&slot->mutex);
		if (SlotIsActive(slot))
			flushed = slot->data.restart_lsn;
		SpinLockRelease(&slot->mutex);
	}
	LWLockRelease(ReplicationSlotControlLock);
	return flushed;
}

/*
 * What the synchronous standbys have flushed and, with slots, also each of idem.standby_slots.  The
 * server's own position follows its quorum, and is zero after a restart.
 */
static inline XLogRecPtr
idem_standby_flushed(bool slots)
{
	bool		synchronous = max_wal_senders > 0 && SyncRepStandbyNames != NULL && SyncRepStandbyNames[0] != '\0';
	const char *setting = slots ? GetConfigOption("idem.standby_slots", false, false) : "";
	XLogRecPtr	flushed = IDEM_NO_STANDBY;
	char	   *copy;
	List	   *names;

	if ((!synchronous && setting[0] == '\0') || RecoveryInProgress() ||
		strcmp(GetConfigOption("idem.wait_for_standby", false, false), "off") == 0)
		return IDEM_NO_STANDBY;
	if (synchronous)
	{
		LWLockAcquire(SyncRepLock, LW_SHARED);
		flushed = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
		LWLockRelease(SyncRepLock);
	}
	copy = pstrdup(setting);
	(void) SplitIdentifierString(copy, ',', &names);	/* the setting's check has read it */
	for (int i = 0; i < list_length(names); i++)
	{
		XLogRecPtr	of_slot = idem_slot_flushed(list_nth(names, i));

		flushed = Min(flushed, of_slot);
	}
	list_free(names);
	pfree(copy);
	return flushed;
}

/* Milliseconds until the next poll: it adds a tenth to the wait at most, or one millisecond. */
static inline long
idem_standby_pause(int64 waited_usec)
{
	return (long) Min(Max(waited_usec / 10000, 1), 200);
}

#endif							/* IDEM_STANDBY_H */
