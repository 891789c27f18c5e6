package idem.bank;

import idem.Misuse;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.HttpServletResponse;
import java.io.Serializable;
import java.security.Principal;
import java.util.List;
import java.util.UUID;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.annotation.Bean;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.AuthenticatedPrincipal;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.HandlerInterceptor;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.handler.MappedInterceptor;

/** A web service with Spring Data, a cache and a login filter of its own, and without open-in-view. */
@SpringBootApplication
@EnableCaching
public class Bank {
    record User(long id, String password) implements Serializable { }

    record Guest(long id) { }

    @Bean
    CacheManager caches() {
        return new ConcurrentMapCacheManager();
    }

    /** As an HTTP client that shares the controller's interface. */
    @Bean
    WalletApi client() {
        return ProxyFactory.getProxy(WalletApi.class, (MethodInterceptor) call -> 0);
    }

    /** As that client's fallback. */
    @Bean
    WalletApi fallback() {
        return new WalletApi() {
            @Override
            public int annotatedInInterface() {
                return 0;
            }

            @Override
            public int mappedInInterface() {
                return 0;
            }
        };
    }

    /** As a virus scanner that removes an upload. */
    @Bean
    MappedInterceptor scanner() {
        return new MappedInterceptor(new String[] {"/screened"}, new HandlerInterceptor() {
            @Override
            public boolean preHandle(HttpServletRequest request, HttpServletResponse response, Object handler) {
                ((MultipartRequest) request).getMultiFileMap().remove("file");
                return true;
            }
        });
    }

    /** Shows a refusal to the tests, in the header Misuse. */
    @Bean
    HandlerExceptionResolver refusals() {
        return (request, response, handler, error) -> {
            if (!(error instanceof Misuse)) {
                return null;
            }
            response.setStatus(500);
            response.setHeader("Misuse", error.getMessage());
            return new ModelAndView();
        };
    }

    /** The header Login chooses the kind of token, or else is the name. */
    @Bean
    Filter login() {
        return (request, response, chain) -> {
            var http = (HttpServletRequest) request;
            Principal token = tokenFor(String.valueOf(http.getHeader("Login")), http.getHeader("Tenant"));
            chain.doFilter(new HttpServletRequestWrapper(http) {
                @Override
                public Principal getUserPrincipal() {
                    return token;
                }
            }, response);
        };
    }

    public static Principal tokenFor(String login, String tenant) {
        var user = new User(7, "secret-" + UUID.randomUUID());
        if ("named".equals(login)) {
            return named(user, List.of());
        }
        Object principal = switch (login) {
            case "user" -> user;
            case "guest" -> new Guest(7);
            case "details" -> new org.springframework.security.core.userdetails.User("7", "secret", List.of());
            case "authenticated" -> (AuthenticatedPrincipal) () -> "7";
            case "principal" -> (Principal) () -> "7";
            case "tenant" -> (AuthenticatedPrincipal) () -> tenant + ":" + user.id();
            case "number" -> 7L;
            case "uuid" -> new UUID(0, 7);
            case "null", "text" -> "7";
            default -> login;
        };
        return new UsernamePasswordAuthenticationToken(principal, null, List.of());
    }

    @SuppressWarnings("PMD.MissingSerialVersionUID")
    static Authentication named(User user, List<GrantedAuthority> roles) {
        return new UsernamePasswordAuthenticationToken(user, null, roles) {
            @Override
            public String getName() {
                return String.valueOf(user.id());
            }
        };
    }
}
