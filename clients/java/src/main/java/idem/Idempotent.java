package idem;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * <strong>Runs a Spring MVC controller's method in one transaction, and replays its response</strong> to each retry
 * with the same {@code Idempotency-Key}. The handler's services then no longer commit by themselves, so go through the
 * checklist in {@code docs/existing-spring-service.md} first.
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
 * <h2>What commits</h2>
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
 * <h2>JPA</h2>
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
 * <h2>What is refused</h2>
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
 * <h2>Limits</h2>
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
     * Names this kind of request. Don't change the name while its keys are remembered.
     *
     * @return the operation, such as {@code "order"}
     */
    String value();

    /**
     * Says whether a request must have an {@code Idempotency-Key}. If not, a request without one runs as it would
     * without the annotation, so that old clients keep working.
     *
     * @return true, the default, to answer a request without a key with a 400
     */
    boolean required() default true;
}
