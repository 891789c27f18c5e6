package idem.internal.web;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.concurrent.Callable;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Gives the wrappers also to code that has the request or the response injected, or asks RequestContextHolder. */
final class CurrentRequest extends ServletRequestAttributes {
    private final RequestAttributes outer;

    private CurrentRequest(HttpServletRequest request, HttpServletResponse response, RequestAttributes outer) {
        super(request, response);
        this.outer = outer;
    }

    static <T> T with(HttpServletRequest request, HttpServletResponse response, Callable<T> action) throws Exception {
        var current = new CurrentRequest(request, response, RequestContextHolder.currentRequestAttributes());
        RequestContextHolder.setRequestAttributes(current);
        try {
            return action.call();
        } finally {
            RequestContextHolder.setRequestAttributes(current.outer);
            current.updateAccessedSessionAttributes();
        }
    }

    /** A request-scoped bean lives on until the request ends. */
    @Override
    public void registerDestructionCallback(String name, Runnable callback, int scope) {
        outer.registerDestructionCallback(name, callback, scope);
    }
}
