package idem.store;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.HttpServletResponse;
import java.security.Principal;
import java.util.UUID;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** A web service as it was before idem: with a login, open-in-view and a catch-all exception handler. */
@SpringBootApplication
public class Store {
    @RestControllerAdvice
    static class Errors {
        @ExceptionHandler
        ResponseEntity<String> anyError(Exception error) {
            return ResponseEntity.status(error instanceof IllegalArgumentException ? 422 : 500).body(error.toString());
        }
    }

    /** It believes the header User, and with the header Consume, it reads the body. */
    @Bean
    Filter login() {
        return (request, response, chain) -> {
            var http = (HttpServletRequest) request;
            ((HttpServletResponse) response).setHeader("Request-Id", UUID.randomUUID().toString());
            if (http.getHeader("Consume") != null) {
                request.getInputStream().readAllBytes();
            }
            chain.doFilter(new HttpServletRequestWrapper(http) {
                @Override
                public Principal getUserPrincipal() {
                    String name = getHeader("User");
                    return name == null ? null : () -> name;
                }
            }, response);
        };
    }

    /** With the header Transaction, a request runs in one. */
    @Bean
    Filter outerTransaction(PlatformTransactionManager manager) {
        return (request, response, chain) -> {
            boolean isWanted = ((HttpServletRequest) request).getHeader("Transaction") != null;
            TransactionStatus outer = isWanted ? manager.getTransaction(null) : null;
            try {
                chain.doFilter(request, response);
            } finally {
                if (isWanted) {
                    manager.rollback(outer);
                }
            }
        };
    }
}
