/** Gives a {@code @KafkaListener} with {@code @Idempotent} an InboxConsumer in place of spring-kafka's container. */
package idem.internal.listener;
