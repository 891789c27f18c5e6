package idem.internal.web;

import idem.Misuse;
import java.security.Principal;
import java.util.List;
import java.util.UUID;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Refuses a user whom Spring Security names by toString, as it does for a class that it doesn't know. That library is
 * no dependency, so its types are given by name. The text may hold a secret, so only types are examined and reported.
 */
final class PrincipalCheck {
    private static final String BASE_TOKEN = "org.springframework.security.authentication.AbstractAuthenticationToken";
    private static final List<String> NAMED_USERS = List.of(Principal.class.getName(),
        "org.springframework.security.core.AuthenticatedPrincipal",
        "org.springframework.security.core.userdetails.UserDetails");

    private PrincipalCheck() { }

    static void check(Principal token) {
        Class<?> sourceOfName = ClassUtils.getMethod(token.getClass(), "getName").getDeclaringClass();
        if (!BASE_TOKEN.equals(sourceOfName.getName())) {
            return;
        }
        Object user = ReflectionUtils.invokeMethod(ClassUtils.getMethod(sourceOfName, "getPrincipal"), token);
        if (!isId(user) && !hasName(user, sourceOfName.getClassLoader())) {
            throw new Misuse("@Idempotent would identify a user by toString() of " + user.getClass().getName()
                + ", which may change, hold a secret, or be the same for two users. Have the authentication token's "
                + "getName() return the user's id; see docs/existing-spring-service.md");
        }
    }

    private static boolean isId(Object user) {
        return user instanceof CharSequence || user instanceof Number || user instanceof UUID;
    }

    private static boolean hasName(Object user, ClassLoader loader) {
        return NAMED_USERS.stream().anyMatch(type -> ClassUtils.resolveClassName(type, loader).isInstance(user));
    }
}
