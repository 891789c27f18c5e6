package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.ConsumerStatus.State;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.LogTruncationException;
import org.apache.kafka.clients.consumer.NoOffsetForPartitionException;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.junit.jupiter.api.Test;

/** How InboxConsumer stores its position, and where it goes on when Kafka has forgotten something. */
class PositionTest extends PositionCase {
    private static final String DELETED = "Lost: Kafka has deleted offsets ";
    private static final String REPLACED = "Lost: Kafka no longer has the records";

    @Test
    void itStoresItsLastRecordAndTheOffsetAfterMarkersAndThenRests() {
        String longId = "x".repeat(300);
        append("a", longId);
        end += 2;
        Client client = started(consume(wallet(own), 1, 1));
        await(() -> storedPosition().equals("4, 1, " + TIMESTAMP + " " + longId.substring(0, 255)));

        String versions = "SELECT xmin::text FROM idem.inbox_position ORDER BY kafka_partition";
        List<String> before = jdbc.queryForList(versions, String.class);
        client.schedulePollTask(() -> client.seek(SECOND, 1));
        await(() -> count("idem.inbox_position WHERE next_offset = 1") == 1);
        assertEquals(before.getFirst(), jdbc.queryForList(versions, String.class).getFirst());
    }

    @Test
    void aLockedPositionHoldsUpNoCommitAndIsStoredLater() throws SQLException {
        consume(wallet(own), 1, 1);
        await(() -> count("idem.inbox_position") == 2);
        whileFirstIsLocked(() -> {
            awaitLog(() -> append("a"), "could not store its positions: 55P03");
            assertAppliedInTheEnd("a");
        });
        await(() -> storedPosition().startsWith("1, 0, "));
    }

    @Test
    void aPartitionIsNotReadWithoutItsStartAndHoldsUpNoOther() throws SQLException {
        append("a");
        consumeAllAndStop();
        append("b");
        Inbox inbox = wallet(own);
        whileFirstIsLocked(() -> {
            Client client = consume(inbox, 1, 1);
            client.setPollException(new NoOffsetForPartitionException(FIRST));
            client.receive(SECOND, 0, "other");
            awaitState(inbox, State.RETRYING);
            await(() -> applied().contains("other"));
        });
        assertAppliedInTheEnd("a", "other", "b");
        assertEquals(2, clients.size());
    }

    @Test
    void aPartitionWithoutALeaderHoldsUpNoOther() {
        append("a");
        var leader = new Node(1, "nowhere", 1);
        var client = new Reader() {
            @Override
            public Map<TopicPartition, Long> endOffsets(Collection<TopicPartition> partitions, Duration timeout) {
                if (partitions.contains(SECOND)) {
                    throw new TimeoutException();
                }
                return super.endOffsets(partitions, timeout);
            }
        };
        client.updatePartitions("paid", List.of(new PartitionInfo("paid", 0, leader, null, null),
            new PartitionInfo("paid", 1, null, null, null)));
        consume(wallet(own), 1, 1, List.of("paid"), () -> client);
        await(() -> applied().contains("a"));
        assertEquals(Set.of(SECOND), client.paused());
    }

    @Test
    void aRevokedAndALostPartitionHaveTheirPositionsStored() {
        heldUp.add("a");
        append("a");
        Client client = consume(wallet(own), 1, 1);
        await(() -> begun.contains("a"));
        client.schedulePollTask(() -> {
            heldUp.clear();
            client.rebalance(List.of(SECOND));
        });
        await(() -> storedPosition().startsWith("1, 0, "));

        heldUp.addAll(List.of("b", "c"));
        client.receive(SECOND, 0, "b", "c");
        await(() -> begun.contains("b"));
        client.schedulePollTask(() -> {
            heldUp.remove("b");
            await(() -> begun.contains("c"));
            client.lose(SECOND);
            heldUp.clear();
        });
        await(() -> count("idem.inbox_position WHERE next_offset = 1") == 2);
        assertEquals(Map.of(0, 1L), offsets);
    }

    @Test
    void afterTheGroupsOffsetAndTheIdsHaveExpiredNothingIsAppliedAgain() {
        append("a", "b");
        consumeAllAndStop();
        asOwner("DELETE FROM idem.inbox");
        offsets.clear();
        append("c");
        consumeAllAndStop();

        log.remove(2L);     // as compaction does
        append("d");
        consumeAllAndStop();
        assertEquals(List.of("a", "b", "c", "d"), applied());
        assertLetters();
    }

    @Test
    void aNewTopicWithAMarkerAtTheLastOffsetIsReadWhole() {
        append("a", "b");
        consumeAllAndStop();
        offsets.clear();
        log.put(0L, "c");
        log.remove(1L);
        append("d");
        consumeAllAndStop();
        assertEquals(List.of("a", "b", "c", "d"), applied());
        assertLetters("Lost: Kafka no longer has");
    }

    @Test
    void recordsThatAreDeletedMeanwhileMakeALetterAfterThoseThatWerePolled() {
        Client client = started(consume(wallet(own), 1, 1));
        heldUp.add("a");
        append("a", "b");
        await(() -> begun.contains("a"));
        client.schedulePollTask(() -> {
            append("gone", "gone too", "c");
            deleteRecordsBefore(4);
        });
        await(() -> client.paused().contains(FIRST));
        client.schedulePollTask(() -> client.seek(SECOND, 1));
        await(() -> offsets.containsKey(1));    // so the member has looked at its lanes since
        heldUp.clear();
        assertAppliedInTheEnd("a", "b", "c");
        assertLetters(DELETED + "2 to 3 ");
        assertEquals(1, clients.size());
    }

    @Test
    void recordsAtReusedOffsetsAreAppliedAndALetterTellsOfTheLoss() {
        append("a", "lost", "lost too");
        consumeAllAndStop();
        end = 1;
        append("b", "c", "d");
        consume(wallet(own), 1, 10);
        assertAppliedInTheEnd("a", "lost", "lost too", "b", "c", "d");
        assertLetters(REPLACED);
    }

    @Test
    void aPartitionThatEndsJustBeforeTheLastRecordIsReadAgainAtOnce() {
        append("a", "lost");
        consumeAllAndStop();
        log.clear();
        end = 0;
        append("b");
        consumeAllAndStop();
        assertEquals(List.of("a", "lost", "b"), applied());
        assertLetters(REPLACED);
    }

    @Test
    void aTruncationThatTheClientNoticesCountsAsReplacedRecords() {
        append("unread", "a");
        offsets.put(0, 1L);
        Client client = consume(wallet(own), 1, 1);
        await(() -> applied().contains("a"));
        client.setPollException(
            new LogTruncationException(Map.of(FIRST, 2L), Map.of(FIRST, new OffsetAndMetadata(0))));
        await(() -> applied().contains("unread"));
        assertLetters(REPLACED);
    }

    @Test
    void aGroupThatWasMovedPastAnOpenTransactionStaysThere() {
        append("skipped", "uncommitted");
        openTransaction = 1;
        offsets.put(0, 2L);
        consume(wallet(own), 1, 1);
        await(() -> !storedPosition().isEmpty());
        append("a");
        await(() -> applied().contains("a"));
        assertEquals(List.of("a"), applied());
        assertLetters();
    }

    private static void whileFirstIsLocked(Runnable action) throws SQLException {
        try (Connection other = jdbc.getDataSource().getConnection(); Statement statement = other.createStatement()) {
            other.setAutoCommit(false);
            assertTrue(statement.executeQuery("SELECT FROM idem.inbox_position WHERE kafka_partition = 0 FOR UPDATE")
                .next());
            action.run();
            other.rollback();
        }
    }
}
