package idem.bank;

import idem.Idempotent;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** A handler with a check of the user and one of the row. The parameter "filter" has a filter make one of them. */
@RestController
record Closures(Wallets wallets) {
    @Idempotent("close")
    @PostMapping("/close")
    ResponseEntity<Void> close(HttpServletRequest request) {
        if (isBarred(request) || !wallets.existsById(1L)) {
            return ResponseEntity.status(403).build();
        }
        wallets.deleteById(1L);
        return ResponseEntity.noContent().build();
    }

    @Bean
    static Filter earlyCheck(Wallets wallets) {
        return (request, response, chain) -> {
            var http = (HttpServletRequest) request;
            String query = http.getQueryString();
            if ("filter=user".equals(query) && isBarred(http)
                    || "filter=row".equals(query) && !wallets.existsById(1L)) {
                ((HttpServletResponse) response).setStatus(403);
            } else {
                chain.doFilter(request, response);
            }
        };
    }

    private static boolean isBarred(HttpServletRequest request) {
        return request.getHeader("Barred") != null;
    }
}
