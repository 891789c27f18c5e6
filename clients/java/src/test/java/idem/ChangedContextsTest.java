package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import com.fasterxml.jackson.annotation.JsonBackReference;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonManagedReference;
import com.fasterxml.jackson.annotation.JsonProperty;
import java.math.BigDecimal;
import java.time.OffsetDateTime;
import java.time.ZonedDateTime;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.hibernate.collection.spi.PersistentBag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.transaction.support.TransactionTemplate;

/** The log names each field of a context that JSON changes, and the call is made all the same. */
class ChangedContextsTest extends CallCase {
    private static final Pattern CHANGED = Pattern.compile("another value of (\\S+) ");
    private static final String SECRET = "4111-1111";

    /** As Lombok's @Value makes it. */
    static final class Refund {
        private final long cents;
        private final boolean isRefund;

        Refund() {
            this(0, false);
        }

        Refund(long cents, boolean isRefund) {
            this.cents = cents;
            this.isRefund = isRefund;
        }

        public long getCents() {
            return cents;
        }

        public boolean isRefund() {
            return isRefund;
        }
    }

    /** Like Kotlin's private val, the card and the note have no getters. */
    static final class Hidden {
        public long cents = 1;
        String card;
        Optional<String> note = Optional.empty();

        Hidden withNote() {
            note = Optional.of(SECRET);
            return this;
        }

        Hidden withCard() {
            card = SECRET;
            return this;
        }
    }

    /** With both remedies of the log, and other fields that don't count. */
    @JsonIgnoreProperties("hint")
    static final class Repaired {
        public long cents = 1;
        @JsonProperty
        String card;
        @JsonProperty
        boolean isRefund;
        @JsonIgnore
        String label;
        transient String cache;
        String hint;
        final Object lock = new Object();
        private String title;

        @JsonIgnore
        public String getTitle() {
            return title;
        }

        public boolean isRefund() {
            return isRefund;
        }

        Repaired withCard() {
            card = SECRET;
            isRefund = true;
            label = SECRET;
            cache = SECRET;
            hint = SECRET;
            title = SECRET;
            return this;
        }
    }

    /** Jackson ignores the field together with its getter. */
    static class Draft {
        public long cents = 1;
        private boolean dirty;

        @JsonIgnore
        public boolean isDirty() {
            return dirty;
        }

        Draft edited() {
            dirty = true;
            return this;
        }
    }

    /** Its getter inherits the annotation. */
    static final class Offer extends Draft {
        @Override
        public boolean isDirty() {
            return cents > 0 && super.isDirty();
        }
    }

    /** As Kotlin compiles "@get:JsonIgnore val isTest", whose getter has the name of its field. */
    static final class Trial {
        public long cents = 1;
        private boolean isTest;

        @JsonIgnore
        public boolean isTest() {
            return isTest;
        }

        Trial asTest() {
            isTest = true;
            return this;
        }
    }

    static class Audited {
        public long cents = 1;
        String createdBy;
        String changedBy;

        Audited bySomebody() {
            createdBy = SECRET;
            changedBy = SECRET;
            return this;
        }
    }

    /** It ignores only one of the fields that it inherits. */
    @JsonIgnoreProperties("createdBy")
    static class Invoice extends Audited { }

    /** It inherits the annotation too. */
    static final class CreditNote extends Invoice { }

    static final class Initial {
        private final List<String> all = new ArrayList<>(List.of("card", "sepa"));

        public List<String> getMethods() {
            return all;
        }

        Initial withoutCard() {
            all.remove("card");
            return this;
        }
    }

    /** An entity whose lines refer back to it. Its history is lazy, and throws when it is loaded. */
    static final class Order {
        @JsonManagedReference
        public List<Line> lines = new ArrayList<>();
        List<String> history = new ArrayList<>();
        List<String> view = List.of();

        Order asLoaded() {
            lines.add(new Line());
            lines.get(0).order = this;
            lines.get(0).note = SECRET;
            history = new PersistentBag<>();
            view = Collections.unmodifiableList(history);
            return this;
        }
    }

    static final class Line {
        public long cents = 1;
        @JsonBackReference
        public Order order;
        String note;
    }

    record Taxed(long cents) {
        Taxed {
            cents = cents * 119 / 100;
        }
    }

    record ReadOnly(@JsonProperty(access = JsonProperty.Access.READ_ONLY) String card, long cents) { }

    record InList(List<Hidden> cards) { }

    record InSet(Set<Integer> ids, Set<Refund> refunds) { }

    record InMap(Map<Long, Hidden[]> cards) { }

    record Item(String sku, BigDecimal price) { }

    record Plain(OffsetDateTime at, ZonedDateTime due, Set<Item> items, byte[] token, Optional<String> note,
        Map<String, Object> metadata, boolean isRefund) { }

    /** Its map can't be compared. */
    static final class Awkward {
        public long cents = 1;
        Map<String, String> prices = new HashMap<>();
    }

    static Stream<Arguments> contexts() {
        Set<Item> items = new LinkedHashSet<>();
        Stream.of("tea", "cup", "jam", "pot").forEach(sku -> items.add(new Item(sku, new BigDecimal("1E+2"))));
        return Stream.of(
            arguments(new Refund(4990, true), List.of("Refund.isRefund")),
            arguments(new Hidden().withCard(), List.of("Hidden.card")),
            arguments(new Initial().withoutCard(), List.of("Initial.all")),
            arguments(new Taxed(1000), List.of("Taxed.cents")),
            arguments(new ReadOnly(SECRET, 1), List.of("ReadOnly.card")),
            arguments(new InList(List.of(new Hidden(), new Hidden().withCard())), List.of("Hidden.card")),
            arguments(new InSet(Set.copyOf(IntStream.range(0, 500).boxed().toList()),
                Set.of(new Refund(1, true), new Refund(2, true))), List.of("Refund.isRefund")),
            arguments(new InMap(Map.of(7L, new Hidden[] {new Hidden().withCard()})), List.of("Hidden.card")),
            arguments(new Hidden().withNote(), List.of("Hidden.note")),
            arguments(new Order().asLoaded(), List.of("Line.note")),
            arguments(new Repaired().withCard(), List.of()),
            arguments(new Draft().edited(), List.of()),
            arguments(new Offer().edited(), List.of()),
            arguments(new Trial().asTest(), List.of()),
            arguments(new Invoice().bySomebody(), List.of("Audited.changedBy")),
            arguments(new CreditNote().bySomebody(), List.of("Audited.changedBy")),
            arguments(new HashMap<>(Map.of("cents", 4990L)), List.of()),
            arguments(new Plain(OffsetDateTime.parse("2020-03-04T00:00+01:00"),
                ZonedDateTime.parse("2020-03-04T00:00+01:00[Europe/Berlin]"), items, new byte[] {1}, null,
                Map.of("order", UUID.randomUUID(), "cents", 4990L, "item", new Item("tea", null)), true), List.of()));
    }

    @ParameterizedTest
    @MethodSource("contexts")
    <C> void runLogsEachChangedFieldOnce(C context, List<String> fields) {
        assertLogged(fields, runTwice(context));
    }

    @ParameterizedTest
    @MethodSource("contexts")
    <C> void soDoesSchedule(C context, List<String> fields) {
        assertLogged(fields, logOf(() -> new TransactionTemplate(manager).executeWithoutResult(
            status -> Stream.of("a", "b").forEach(key -> payWith(context).schedule("shop", key, context)))));
        assertEquals(2, records(DUE));
    }

    @Test
    void anErrorEndsOnlyTheComparison() {
        var context = new Awkward();
        context.prices = Collections.synchronizedMap(new HashMap<>() {
            @Override
            public Set<String> keySet() {
                throw new IllegalStateException(SECRET);
            }
        });
        String log = runTwice(context);
        assertEquals(1, log.lines().filter(line -> line.contains("could not check whether JSON")).count(), log);
        assertFalse(log.contains(SECRET), log);
    }

    private <C> String runTwice(C context) {
        String log = logOf(() -> Stream.of("a", "b").forEach(key -> payWith(context).run("shop", key, BODY, context)));
        assertEquals(2, records(COMPLETED));
        return log;
    }

    private static void assertLogged(List<String> fields, String log) {
        assertEquals(fields, CHANGED.matcher(log).results().map(found -> found.group(1)).toList(), log);
        assertFalse(log.contains(SECRET) || log.contains("could not check"), log);
    }

    @SuppressWarnings("unchecked")
    private <C> Call<C, Boolean> payWith(C context) {
        return own.call("pay", (Class<C>) context.getClass()).namespace("test").timeout(HOUR)
            .prepare(attempt -> { }).send((attempt, left) -> true)
            .respond((attempt, result) -> CREATED).settle((attempt, result) -> { }).unknown(id -> { })
            .build();
    }
}
