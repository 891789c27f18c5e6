package idem.internal.transactions;

import java.util.stream.Stream;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionTemplate;

/** Reads from the thread's stack how a callback uses Spring's transactions, which no hook tells. */
final class Callers {
    private static final StackWalker STACK = StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE);

    private Callers() { }

    /** While a {@link WatchedHolder} reports a join, the class that has asked for the transaction. */
    static Class<?> ofJoin() {
        return STACK.walk(frames -> classesOf(frames).dropWhile(type -> type != WatchedHolder.class)
            .dropWhile(Callers::isPartOfJoin).findFirst().orElseThrow());
    }

    static long openTemplates() {
        return STACK.walk(frames -> classesOf(frames).takeWhile(type -> type != Transaction.class)
            .filter(TransactionTemplate.class::equals).count());
    }

    private static boolean isPartOfJoin(Class<?> type) {
        Class<?> host = type.getNestHost();
        return host == WatchedHolder.class || host == TransactionAspectSupport.class
            || TransactionManager.class.isAssignableFrom(host);
    }

    private static Stream<Class<?>> classesOf(Stream<StackWalker.StackFrame> frames) {
        return frames.map(StackWalker.StackFrame::getDeclaringClass);
    }
}
