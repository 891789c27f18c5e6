package idem;

import idem.internal.inbox.InboxCore;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a {@code @KafkaListener} once for each event, or a Spring MVC controller's method once for each
 * {@code Idempotency-Key}. <strong>The method runs in one transaction,</strong> together with the event's id or the
 * key. Its services then no longer commit by themselves, so go through the checklist in
 * {@code docs/existing-spring-service.md} first.
 *
 * <h2>On a listener</h2>
 *
 * <pre>{@code
 * @Idempotent(value = "warehouse", types = "order-placed")
 * @KafkaListener(topics = "shop.orders")
 * void handle(Order order) {
 *     db.update("INSERT INTO parcel (order_id) VALUES (?)", order.id());
 * }
 * }</pre>
 *
 * <p>The method is the handler of an {@link Inbox}, and an {@link InboxConsumer} takes the place of its container.
 * Those two describe retries, dead letters and outages. The container's error handler and ack mode don't apply, an
 * {@code Acknowledgment} does nothing, and the listener can be stopped and started, but not paused. It has no timer
 * {@code spring.kafka.listener}, and publishes none of a container's events. It uses the primary {@link Idem}, and
 * {@link Testing#inboxOf Testing.inboxOf} reaches it in a test.
 *
 * <p>The listener keeps its deserializers, its message converter, its filter and its {@code @Header} parameters, which
 * also serve a requeued dead letter. If it has no converter, text or bytes are read as JSON into the payload's class,
 * with the package's own mapper. A record that can't be read becomes a dead letter. A record's timestamp is that of its
 * header {@code ce_time}, which is added if the producer has sent none.
 *
 * <p>The group is the listener's {@code groupId}, or else its {@code id}, or else
 * {@code spring.kafka.consumer.group-id}, or else the inbox's name. Its {@code concurrency} is
 * {@link InboxConsumer#concurrency(int) that of the consumer}.
 *
 * <p>All methods with one inbox's name share one consumer, which chooses the method by the event's
 * {@link #types() type}. So they need the same topics, group and options, and no two may take one type.
 *
 * <p>The application does not start, and says what to change, if the listener has something that would be ignored or
 * would work outside the transaction:
 * <ul>
 * <li>a result, {@code @Async}, {@code @Retryable}, or a {@code @Transactional} that does not join;
 * <li>a batch, {@code @KafkaHandler}, a topic pattern, assigned partitions, or a {@code Consumer} parameter;
 * <li>retry topics, an {@code errorHandler}, Kafka transactions, or an {@code auto.offset.reset} other than
 *     {@code earliest};
 * <li>a {@code RecordInterceptor}, a rebalance listener, a {@code ConsumerSeekAware} or a
 *     {@code ConsumerPostProcessor};
 * <li>a placeholder in this annotation, a routing data source, or another listener on its topic in its group.
 * </ul>
 *
 * <h2>On a controller</h2>
 *
 * <p>The method's response is stored, and replayed to each retry with the same key.
 *
 * <pre>{@code
 * @Idempotent("order")
 * @PostMapping("/orders")
 * ResponseEntity<Order> place(@RequestBody Order order) {
 *     db.update("INSERT INTO orders (order_id) VALUES (?)", order.id());
 *     return ResponseEntity.status(201).body(order);
 * }
 * }</pre>
 *
 * <p><strong>Don't use it on a handler that calls a provider, hands work to another thread before the commit, or must
 * keep a write when it throws.</strong> For a payment, use a {@link Call} instead.
 *
 * <h3>What commits</h3>
 * <ul>
 * <li>A response below 500, also a redirect or a refusal, commits with the handler's rows and is replayed.
 * <li>An exception rolls everything back and leaves the key unused, even if an {@code @ExceptionHandler} turns it into
 *     a response. The headers and cookies that the handler has set are dropped.
 * <li>A 429 or a 5xx is sent, but rolled back. So is a 4xx after a caught database error or a requested rollback.
 * </ul>
 *
 * <p>Nothing reaches the client before the commit, and only the first response has {@code Set-Cookie}. The 409s are
 * those of {@link Idem#once(String, Request, Idem.Work) Idem.once}. {@link BadRequest} and {@link Unavailable} become
 * a 400 and a 503 without passing your exception handlers. GET, HEAD, OPTIONS and TRACE run as without the annotation.
 *
 * <p>A key belongs to the name of the request's {@code getUserPrincipal()}. A retry must have the same method, path,
 * query and body. JSON is compared by content, a form by its fields and files, and any other body byte for byte.
 *
 * <h3>JPA</h3>
 *
 * <p>Entities behave as they do without the annotation. JPA is flushed where a service or repository would have
 * committed, and a change that none of them has written is dropped. So to change an entity without {@code save}, the
 * handler needs {@code @Transactional}. Without open-in-view, each service also loads its entities afresh and returns
 * them detached, so they can't load lazily. These are the exceptions:
 * <ul>
 * <li>Changes are written even without {@code save} once the handler has used a {@code TransactionTemplate}, the
 *     transaction manager or {@code REQUIRES_NEW}, or has used an {@code EntityManager} to write, lock or unwrap.
 *     Without open-in-view, that concerns only the entities that are still managed, and ends with the next service.
 *     They are also written under a {@code HibernateTransactionManager}, if a {@code TransactionSynchronization} has a
 *     {@code beforeCommit}, and if an event for a {@code @TransactionalEventListener} is published outside a service.
 *     {@code emit} and {@code schedule} write the changes up to then. In such a handler, detach an entity before you
 *     blank a field in order to hide it from the response.
 * <li>JPA is not flushed at the end of a {@code TransactionTemplate}, so flush there before SQL reads its rows.
 * <li>Once code has called the transaction manager itself, as AspectJ's weaving also does, the remaining services share
 *     their entities. So do all under a {@code HibernateTransactionManager}. A service then gets an entity as it was
 *     loaded earlier, even if it locks the row, unless you call {@code EntityManager.clear()} before it.
 * <li>A handler that itself calls a repository's query with {@code @Lock} acts as {@code @Transactional} from then on.
 * <li>A {@code BEFORE_COMMIT} listener runs at the end of the service that has published its event. Other listeners and
 *     synchronizations wait for the real commit. Without open-in-view, the service's entities are detached by then if
 *     the handler has called another service or repository, so give such a listener an id.
 * <li>With open-in-view, or in a service whose listener waits for the commit, {@code OPTIMISTIC_FORCE_INCREMENT} takes
 *     effect only after the response is written.
 * </ul>
 *
 * <h3>What is refused</h3>
 *
 * <p>The application does not start if the annotation is on a method that returns a future or a reactive type, or where
 * it has no effect: on a service's method, on a delegate of OpenAPI Generator, in a {@code @RepositoryRestController}
 * or in WebFlux. A request fails with a {@link Misuse} in these cases:
 * <ul>
 * <li>It has a key but no principal, or a user of your own class whom Spring Security names by {@code toString()}.
 *     Override the token's {@code getName()} to return the user's id.
 * <li>The handler calls a {@code @Transactional} method whose {@code isolation} is stronger than the pool's, or one
 *     that is not {@code readOnly} when the transaction can only roll back. Catching the {@code Misuse} does not help.
 * <li>A transaction is already open, or a filter has consumed the body.
 * <li>The result is asynchronous, a stream or a view, which includes {@code "redirect:"}.
 * </ul>
 *
 * <h3>Limits</h3>
 * <ul>
 * <li>Filters and interceptors run before a replay, but {@code @PreAuthorize} and the handler's own checks of
 *     permissions don't. Move only checks of the user into a filter, and none that the request itself makes false.
 * <li>The names of principals must be stable, and unique across tenants.
 * <li>The request's body can reach PostgreSQL's statement log, and the response is stored in clear. Don't wrap a
 *     handler that receives a password or a card number, or that returns a secret.
 * <li>A {@code @Transactional} method joins the transaction, so its {@code timeout} is ignored, as is the isolation
 *     level of a {@code TransactionTemplate}.
 * <li>If the handler catches the unchecked exception of such a method, all writes are dropped, and an answer below 400
 *     fails, unless {@code noRollbackFor} names the exception. Name it only if the method throws it before it changes
 *     anything: a failed call's writes would be kept, and {@code @Retryable} would repeat them. It does not help after
 *     a database error, so avoid a duplicate key with {@code ON CONFLICT}.
 * <li>A JDBC transaction manager beside JPA's, on the same data source, commits the handler's rows early, and the
 *     request then fails. Use JPA's manager for JDBC too.
 * <li>A method with {@code REQUIRES_NEW} commits by itself, and is repeated by a retry after a rollback. It does not
 *     see the handler's rows, and waits for ever for one that the handler has changed.
 * <li>JSON that idem can't hash gets idem's 400, even if your parser accepts it. That is JSON which is malformed or not
 *     in UTF-8, or has a duplicate name, a NUL or half a surrogate pair. To accept it, call
 *     {@code Idem.once} with {@link Request.Mode#RAW} instead.
 * <li>A body over the property {@link IdemAutoConfiguration idem.max-body-size} gets a 413.
 * <li>A form that the handler reads as a stream has been encoded again, so {@code a=x%20y} arrives as {@code a=x+y}.
 *     Don't wrap a handler that verifies a signature of that stream.
 * <li>With several {@link Idem} beans, one must be {@code @Primary}.
 * <li>The annotation has no effect without {@link IdemAutoConfiguration}, as in a plain {@code @WebMvcTest} or
 *     MockMvc's {@code standaloneSetup}.
 * </ul>
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface Idempotent {
    /**
     * Names the listener's inbox, or the controller's kind of request. Event ids and keys are stored under this name,
     * so don't change it while they are remembered.
     *
     * @return the consumer's name, such as {@code "warehouse"}, or the operation, such as {@code "order"}
     */
    String value();

    /**
     * For a controller, says whether a request must have an {@code Idempotency-Key}. If not, a request without one runs
     * as it would without the annotation, so that old clients keep working.
     *
     * @return true, the default, to answer a request without a key with a 400
     */
    boolean required() default true;

    /**
     * For a listener, names the event types that the method gets. An event of any other type becomes a dead letter,
     * unless another method of the inbox takes it, or it is {@link #ignoredTypes() ignored}.
     *
     * <p>A method that names none gets all events, and so must be able to see their types. It needs a
     * {@code ConsumerRecord}, Spring's {@code Message}, all headers or {@code @Header("ce_type")} as a parameter.
     *
     * @return the values of the header {@code ce_type}
     */
    String[] types() default {};

    /**
     * For a listener, names the event types to skip, like {@link Inbox#ignoredTypes Inbox.ignoredTypes}.
     *
     * @return the values of the header {@code ce_type}, by default none
     */
    String[] ignoredTypes() default {};

    /**
     * For a listener, keeps later events of a key from overtaking one that has failed, like
     * {@link Inbox#ordered Inbox.ordered}.
     *
     * @return whether to keep the order of each key, by default true
     */
    boolean ordered() default true;

    /**
     * For a listener, sets how often a failing message is tried, like {@link Inbox#maxAttempts Inbox.maxAttempts}.
     *
     * @return 1 or more, by default 5
     */
    int maxAttempts() default InboxCore.ATTEMPTS;

    /**
     * For a listener, keeps secrets out of dead letters, like {@link Inbox#mask Inbox.mask}.
     *
     * @return the names of headers and of JSON members, by default none
     */
    String[] mask() default {};

    /**
     * For a listener whose producer does not send the header {@code ce_id}, names the function that finds an event's
     * id, like {@link Inbox#eventId Inbox.eventId}.
     *
     * @return the name of a bean of the type {@link Inbox.EventId}, by default none
     */
    String eventId() default "";

    /**
     * For a listener, sets how many events may share one transaction, like
     * {@link InboxConsumer#batchSize(int) InboxConsumer.batchSize}. The method still gets them one by one.
     *
     * @return from 1 to 10,000, by default 1
     */
    int batchSize() default 1;
}
