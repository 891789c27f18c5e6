package idem.internal.web;

import java.security.Principal;
import java.util.List;
import java.util.UUID;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Warns if Spring Security names a user by toString, as it does for a class that it doesn't know. That library is no
 * dependency, so its types are given by name. The text may hold a secret, so only types are examined and logged.
 */
final class PrincipalCheck {
    private static final String BASE_TOKEN = "org.springframework.security.authentication.AbstractAuthenticationToken";
    private static final List<String> NAMED_USERS = List.of(Principal.class.getName(),
        "org.springframework.security.core.AuthenticatedPrincipal",
        "org.springframework.security.core.userdetails.UserDetails");

    private PrincipalCheck() { }

    static void check(Principal token, Warnings warnings) {
        Class<?> sourceOfName = ClassUtils.getMethod(token.getClass(), "getName").getDeclaringClass();
        if (!BASE_TOKEN.equals(sourceOfName.getName())) {
            return;
        }
        Object user = ReflectionUtils.invokeMethod(ClassUtils.getMethod(sourceOfName, "getPrincipal"), token);
        List<Object> subject = List.of(user.getClass());
        if (warnings.isSettled(subject)) {
            return;
        }
        if (isId(user) || hasName(user, sourceOfName.getClassLoader())) {
            warnings.settle(subject);
        } else {
            warnings.warnOnce(subject, "@Idempotent identifies a user by toString() of " + user.getClass().getName()
                + ", and stores that text with any secret in it. If the text changes, a retry runs again, and if two "
                + "users have the same, they share responses. Have the authentication token's getName() return the "
                + "user's id, and move the stored keys");
        }
    }

    private static boolean isId(Object user) {
        return user instanceof CharSequence || user instanceof Number || user instanceof UUID;
    }

    private static boolean hasName(Object user, ClassLoader loader) {
        return NAMED_USERS.stream().anyMatch(type -> ClassUtils.resolveClassName(type, loader).isInstance(user));
    }
}
