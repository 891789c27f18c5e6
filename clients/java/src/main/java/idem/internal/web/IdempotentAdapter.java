package idem.internal.web;

import idem.BadRequest;
import idem.Idem;
import idem.Idempotent;
import idem.Misuse;
import idem.Request;
import idem.Response;
import idem.Unavailable;
import idem.internal.requests.RequestValues.Target;
import idem.internal.transactions.Callback;
import idem.internal.transactions.EntityManagers;
import idem.internal.transactions.Transaction;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.security.Principal;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.function.BiFunction;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.Ordered;
import org.springframework.web.method.HandlerMethod;
import org.springframework.web.servlet.HandlerAdapter;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.mvc.method.RequestMappingInfoHandlerMapping;

/** Calls Spring's own adapter inside once, so that arguments and results are converted as for any other method. */
public final class IdempotentAdapter implements HandlerAdapter, Ordered {
    private static final Set<String> SAFE_METHODS = Set.of("GET", "HEAD", "OPTIONS", "TRACE");

    /** Rolls back a handler that has answered with a 5xx. */
    private static final class ServerError extends Exception {
        private static final long serialVersionUID = 1;
    }

    private final Supplier<Idem> idem;
    private final Supplier<? extends HandlerAdapter> spring;
    private final BiFunction<Request, Target, Request> withTarget;
    private final BodyLimit bodyLimit;

    /** The beans are looked up late, since an application that never uses the annotation may have several. */
    public IdempotentAdapter(Supplier<Idem> idem, Supplier<? extends HandlerAdapter> spring,
            BiFunction<Request, Target, Request> withTarget, BodyLimit bodyLimit) {
        this.idem = idem;
        this.spring = spring;
        this.withTarget = withTarget;
        this.bodyLimit = bodyLimit;
    }

    /** The annotated handlers that Spring MVC has mapped so far. */
    public static List<HandlerMethod> handlersIn(ListableBeanFactory beans) {
        return beans.getBeansOfType(RequestMappingInfoHandlerMapping.class).values().stream()
            .flatMap(mapping -> mapping.getHandlerMethods().values().stream())
            .filter(handler -> handler.hasMethodAnnotation(Idempotent.class)).toList();
    }

    /** Ahead of Spring's own, which comes last. */
    @Override
    public int getOrder() {
        return 0;
    }

    @Override
    public boolean supports(Object handler) {
        return handler instanceof HandlerMethod method && method.hasMethodAnnotation(Idempotent.class);
    }

    /** Spring 6 requires this method, and Spring 7 no longer has it. */
    @SuppressWarnings("deprecation")
    public long getLastModified(HttpServletRequest request, Object handler) {
        return -1;
    }

    @Override
    public ModelAndView handle(HttpServletRequest request, HttpServletResponse response, Object handler)
            throws Exception {
        Idempotent annotation = ((HandlerMethod) handler).getMethodAnnotation(Idempotent.class);
        if (SAFE_METHODS.contains(request.getMethod()) || keyOf(request) == null && !annotation.required()) {
            return spring.get().handle(request, response, handler);
        }
        var held = new HeldResponse(response);
        try {
            held.send(runOnce(annotation.value(), request, held, handler));
        } catch (BadRequest error) {
            held.discard();
            held.send(error.response());
        } catch (BodyLimit.Exceeded error) {
            LogFactory.getLog("idem").warn(
                "the @Idempotent operation \"" + annotation.value() + "\" answers 413, since " + error.getMessage());
            held.send(error.response());
        } catch (Unavailable error) {
            LogFactory.getLog("idem").warn(error.getMessage());
            held.discard();
            held.send(error.response());
        } catch (Exception | Error error) {
            held.discard();
            throw error;
        }
        return null;
    }

    private Response runOnce(String operation, HttpServletRequest request, HeldResponse held, Object handler)
            throws Exception {
        String key = keyOf(request);
        if (key == null) {
            throw new BadRequest("idempotency_key_missing");
        }
        String principal = principalOf(request);
        RequestContent content = RequestContent.read(request, bodyLimit);
        Request claim = Request.of(principal, key, content.toHash()).mode(content.mode());
        boolean isOpenInView = EntityManagers.isAnyBound();     // the transaction binds one too
        try {
            return idem.get().once(operation, withTarget.apply(claim, targetOf(request)),
                resourceId -> invoke(BufferedRequest.of(request, content.body()), held, handler, isOpenInView));
        } catch (ServerError rolledBack) {
            return held.toResponse();
        } catch (RuntimeException error) {
            if (held.isRefusal() && Transaction.wasDoomedByCallback(error)) {
                return held.toResponse();
            }
            throw error;
        }
    }

    private Response invoke(HttpServletRequest request, HeldResponse held, Object handler, boolean isOpenInView)
            throws Exception {
        Callback.wrapsHandler(isOpenInView);
        ModelAndView view = CurrentRequest.with(request, held, () -> spring.get().handle(request, held, handler));
        if (view != null) {
            throw new Misuse("an @Idempotent method can't return a view, which is rendered only after the commit; "
                + "return a body or a ResponseEntity, also for a redirect");
        }
        held.finish();
        if (held.toResponse().status() >= 500) {
            throw new ServerError();
        }
        return held.toResponse();
    }

    /** Several headers are joined, as for a {@code @RequestHeader}. */
    private static String keyOf(HttpServletRequest request) {
        List<String> keys = Collections.list(request.getHeaders("Idempotency-Key"));
        return keys.isEmpty() ? null : String.join(",", keys);
    }

    private static String principalOf(HttpServletRequest request) {
        Principal user = request.getUserPrincipal();
        if (user == null || user.getName() == null || user.getName().isEmpty()) {
            throw new Misuse("an idempotency key belongs to a user, but this request has no getUserPrincipal() with a "
                + "name; require a login for this @Idempotent method, or call Idem.once with a principal of your own");
        }
        PrincipalCheck.check(user);
        return user.getName();
    }

    private static Target targetOf(HttpServletRequest request) {
        String query = request.getQueryString();
        return new Target(request.getMethod(), request.getRequestURI() + (query == null ? "" : "?" + query));
    }
}
