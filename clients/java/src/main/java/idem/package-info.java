/**
 * Makes request handlers, calls to external services and Kafka consumers safe to retry, in Spring Boot on PostgreSQL.
 * Start at {@link idem.Idem}, which Spring Boot provides as a bean.
 * <ul>
 * <li>{@link idem.Idem#once(String, Request, Idem.Work) Idem.once} runs a request's handler once for each
 *     {@code Idempotency-Key}, and replays its response to retries. {@link idem.Idempotent} does that for an existing
 *     controller method.
 * <li>{@link idem.Idem#emit(Event) Idem.emit} writes an event in your transaction, which is published to Kafka after
 *     the commit.
 * <li>{@link idem.Call} guards a call that can't be rolled back, such as a payment or an SMS.
 * <li>{@link idem.Idempotent} on a {@code @KafkaListener} applies each Kafka event once. It stands for an
 *     {@link idem.Inbox}, and an {@link idem.InboxConsumer} that reads topics into it.
 * </ul>
 *
 * <p>The database must have idem installed, as the extension or from the resource {@code idem/idem-plain.sql} of this
 * jar. {@link idem.IdemAutoConfiguration} lists the beans, and the Spring properties that matter. The package logs to
 * the logger {@code idem}. The classes under {@code idem.internal} are not for use, and any release may change them.
 *
 * <p>There are no nullability annotations. Pass null only where a parameter's description allows it. Where a result may
 * be null, as the key and the value of a {@link idem.Message} may, its description says so.
 *
 * <h2>Transactions</h2>
 *
 * <p>The package opens and commits its transactions through Spring's transaction manager, so {@code JdbcTemplate}, JPA
 * and jOOQ all take part in them. A callback's writes are protected only if they commit in that transaction, so follow
 * these rules. Where the package detects a violation, it throws {@link idem.Misuse}.
 * <ul>
 * <li>Call the package outside {@code @Transactional}, also in tests. The exceptions are {@code emit}, {@code schedule}
 *     and {@code cancel}, which need an open transaction.
 * <li>A method that a callback calls may be {@code @Transactional}, and then joins the transaction. With
 *     {@code REQUIRES_NEW}, or on another thread, it writes outside the transaction, and a retry would repeat those
 *     writes. One that joins with a stronger {@code isolation} than the pool's is refused.
 * <li>Don't commit in a callback, and don't take a second connection from the {@code DataSource} there. Give a library
 *     such as Jdbi a {@code TransactionAwareDataSourceProxy}.
 * <li>Don't catch a database error and carry on, because PostgreSQL has already aborted the transaction. Use
 *     {@code ON CONFLICT} or, without JPA, {@code Propagation.NESTED}.
 * <li>JPA is flushed before the commit. Flush it yourself before you read its rows with SQL.
 * <li>To lock an entity that is already loaded, call {@code entityManager.refresh(entity, PESSIMISTIC_WRITE)} in the
 *     callback. A locking query would leave the entity with its old state.
 * </ul>
 *
 * <p>If an {@code afterCommit} hook throws, the work is already stored. A request then throws too, and an inbox logs
 * the error.
 *
 * <p>The manual's page "Limits" lists the mistakes that the package can't detect, under "Limits of the Java package".
 */
package idem;
