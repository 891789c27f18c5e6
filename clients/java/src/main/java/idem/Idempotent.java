package idem;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * <strong>The whole handler becomes one transaction,</strong> which runs once for each {@code Idempotency-Key}, and
 * whose response is replayed to retries. Put this on a Spring MVC controller method, and leave the method as it is.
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
 * <h2>Limits</h2>
 * <ul>
 * <li>Filters and interceptors run before a replay, but {@code @PreAuthorize} and the handler's own checks of
 *     permissions don't.
 * <li>The names of principals must be unique across tenants.
 * <li>A {@code @Transactional} method joins the transaction, so its {@code isolation} and {@code timeout} are ignored.
 *     JPA is flushed when it returns, but not after a {@code TransactionTemplate}, so flush there yourself. If the
 *     handler catches its exception and answers below 400, the request fails, unless {@code noRollbackFor} names it.
 * <li>A method with {@code REQUIRES_NEW} commits by itself, and is repeated by a retry after a rollback. It does not
 *     see the handler's rows, and waits for ever for one that the handler has changed.
 * <li>Entities stay managed until the commit, so each change that the handler makes to one is written, even without
 *     {@code save}. Don't blank an entity's field in order to hide it from the response.
 * <li>JSON that idem can't hash, such as a string with a NUL, gets idem's 400.
 * <li>These are a {@link Misuse}: a key without a principal, a transaction that is already open, a body that a filter
 *     has consumed, an asynchronous or streaming result, and a view, which includes {@code "redirect:"}.
 * <li>With several {@link Idem} beans, one must be {@code @Primary}.
 * <li>The annotation has no effect on a service's method, or without {@link IdemAutoConfiguration}, as in MockMvc's
 *     {@code standaloneSetup}.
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
