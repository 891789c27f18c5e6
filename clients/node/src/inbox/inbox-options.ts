/** How an application describes an inbox. */

import type { FindId } from './event-id.js';

/**
 * The options of {@link Idem.inbox}.
 *
 * @category Consumers
 */
export interface InboxOptions {
  /**
   * The only event type that a single handler gets. An event with another `ce_type` header, or without one, becomes a
   * dead letter, unless `ignoredTypes` lists its type. For several types, pass an object of handlers instead.
   *
   * @defaultValue None, so that a single handler gets every event.
   */
  eventType?: string;

  /**
   * The event types to skip. An event of any other type without a handler becomes a dead letter. Deploy a handler for
   * it and requeue the letter, or list its type here and discard the letter. This option needs an object of handlers,
   * or `eventType`.
   *
   * @defaultValue None.
   */
  ignoredTypes?: readonly string[];

  /**
   * How often a failing message is tried before it becomes a dead letter. The delay between attempts doubles from a
   * second to a minute, and the message's partition waits meanwhile. {@link Effect} lists the errors that get fewer or
   * more attempts.
   *
   * Citus reports a violated constraint in a bulk insert, such as `COPY` or `INSERT ... SELECT unnest(...)`, in the
   * same way as the restart of a worker node. Such a message therefore gets 20 attempts, about 15 minutes, whatever
   * this option says. With `INSERT ... VALUES`, the option applies as usual.
   *
   * @defaultValue `5`
   */
  maxAttempts?: number;

  /**
   * The exact names of headers, and of JSON members at any depth, whose values a dead letter must not store, such as
   * `['card_number']`. Operators can read dead letters, and dumps contain them. With a mask, a body that is not JSON is
   * left out altogether. A dead letter that the mask has changed can't be requeued.
   *
   * The handler still gets the whole message, and has to throw an error itself if such an event should be refused.
   *
   * @defaultValue None.
   */
  mask?: readonly string[];

  /**
   * Whether later messages of a topic and key wait behind its dead letter, instead of overtaking it. They are stored as
   * *held* dead letters, and are applied in order once an operator has requeued or discarded the failed one. Other keys
   * go on. Turn it off only if the handlers' effects commute.
   *
   * - If a held dead letter fails in its turn, it holds the rest.
   * - Duplicates and messages without a key are never held. If the producer sends the failed event again with the same
   *   id, the inbox tries that duplicate at once. If it succeeds, the old dead letter counts as applied, and the held
   *   ones follow.
   * - While the held dead letters of a key are being applied, `consume` lets its new messages wait in Kafka, and with
   *   them the rest of their partition. Otherwise a busy key could collect dead letters faster than they are applied.
   *   The partition goes on when the last one is applied, when one fails, or when none has been applied for 10 seconds.
   *   `handle` does not wait, so new messages are held too.
   * - A message without an id can't be held, and becomes a failed dead letter of its own. If a key has several failed
   *   ones, requeue them one at a time, the oldest first.
   * - A message that `mask` would change can't be held, because it would be stored without the masked values. Its whole
   *   partition waits until you resolve the dead letter ahead of it, and the log says so. If that one is masked too,
   *   make its change by hand and call the SQL function `inbox_mark_applied`.
   *
   * @defaultValue `true`
   */
  ordered?: boolean;

  /**
   * Finds an event's id, for a producer that does not set the header `ce_id`. It must return the same id for each
   * delivery of an event, and not a promise. If it returns nothing, the message becomes a dead letter. An error counts
   * like one of the handler. The handler and a dead letter get the id that it has found.
   *
   * This function alone defines what one event is. If two sources can use the same id, put the source in front of it,
   * or the second event is skipped as a duplicate.
   *
   * @param message - The Kafka record.
   * @defaultValue The header `ce_id` is the id. If it is no UUID, and the inbox has had it from another `ce_source`,
   *   the message becomes a dead letter. After a requeue, the handler gets that event with a UUID as its id.
   *
   * @example
   * ```ts
   * idem.inbox('cashback', credit, { eventId: (message) => message.header('id') });
   * ```
   */
  eventId?: FindId;
}
