package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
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
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.hibernate.collection.spi.PersistentBag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.transaction.support.TransactionTemplate;

/** A context that JSON changes is refused before anything is stored, and the error names each changed field. */
class ChangedContextsTest extends CallCase {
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

    /** With both remedies of the error, and other fields that don't count. */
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
        String card;

        Awkward withPrices() {
            prices = Collections.synchronizedMap(new HashMap<>() {
                @Override
                public int size() {
                    throw new IllegalStateException(SECRET);
                }
            });
            return this;
        }
    }

    static Stream<Arguments> changed() {
        return Stream.of(
            arguments(new Refund(4990, true), "Refund.isRefund"),
            arguments(new Hidden().withCard(), "Hidden.card"),
            arguments(new Hidden().withCard().withNote(), "Hidden.card, Hidden.note"),
            arguments(new Initial().withoutCard(), "Initial.all"),
            arguments(new Taxed(1000), "Taxed.cents"),
            arguments(new ReadOnly(SECRET, 1), "ReadOnly.card"),
            arguments(new InList(List.of(new Hidden(), new Hidden().withCard())), "Hidden.card"),
            arguments(new InSet(Set.copyOf(IntStream.range(0, 500).boxed().toList()),
                Set.of(new Refund(1, true), new Refund(2, true))), "Refund.isRefund"),
            arguments(new InMap(Map.of(7L, new Hidden[] {new Hidden().withCard()})), "Hidden.card"),
            arguments(new Order().asLoaded(), "Line.note"),
            arguments(new Invoice().bySomebody(), "Audited.changedBy"),
            arguments(new CreditNote().bySomebody(), "Audited.changedBy"));
    }

    static Stream<Object> restored() {
        Set<Item> items = new LinkedHashSet<>();
        Stream.of("tea", "cup", "jam", "pot").forEach(sku -> items.add(new Item(sku, new BigDecimal("1E+2"))));
        return Stream.of(
            new Repaired().withCard(),
            new Draft().edited(),
            new Offer().edited(),
            new Trial().asTest(),
            new HashMap<>(Map.of("cents", 4990L)),
            new Plain(OffsetDateTime.parse("2020-03-04T00:00+01:00"),
                ZonedDateTime.parse("2020-03-04T00:00+01:00[Europe/Berlin]"), items, new byte[] {1}, null,
                Map.of("order", UUID.randomUUID(), "cents", 4990L, "item", new Item("tea", null)), true));
    }

    @ParameterizedTest
    @MethodSource("changed")
    <C> void runAndScheduleRefuseIt(C context, String fields) {
        assertRefusedFor(fields, () -> payWith(context).run("shop", "a", BODY, context));
        new TransactionTemplate(manager).executeWithoutResult(
            status -> assertRefusedFor(fields, () -> payWith(context).schedule("shop", "b", context)));
        assertEquals(0, count("idem.idempotency"));
    }

    @ParameterizedTest
    @MethodSource("restored")
    void aContextThatComesBackWholeIsSent(Object context) {
        assertEquals("", runAndSchedule(context));
    }

    @Test
    void aFieldThatCannotBeComparedIsOnlyLogged() {
        String log = runAndSchedule(new Awkward().withPrices());
        assertEquals(1, log.lines().count(), log);
        assertContains(log, "could not check whether JSON restores Awkward.prices: IllegalStateException");
        assertFalse(log.contains(SECRET), log);
    }

    @Test
    void andHidesNoOtherField() {
        Awkward context = new Awkward().withPrices();
        context.card = SECRET;
        assertRefusedFor("Awkward.card", () -> payWith(context).run("shop", "a", BODY, context));
    }

    /** Returns the log. */
    private <C> String runAndSchedule(C context) {
        Call<C, Boolean> pay = payWith(context);
        String log = logOf(() -> {
            pay.run("shop", "a", BODY, context);
            new TransactionTemplate(manager).executeWithoutResult(status -> pay.schedule("shop", "b", context));
            pay.recover();
        });
        assertEquals(2, records(COMPLETED));
        return log;
    }

    private static void assertRefusedFor(String fields, Executable action) {
        String message = assertThrows(Misuse.class, action).getMessage();
        assertContains(message, "JSON does not restore " + fields + " of the context");
        assertFalse(message.contains(SECRET), message);
    }

    @SuppressWarnings("unchecked")
    private <C> Call<C, Boolean> payWith(C context) {
        return own.call("pay", (Class<C>) context.getClass()).namespace("test").timeout(HOUR)
            .prepare(attempt -> { }).send((attempt, left) -> true)
            .respond((attempt, result) -> CREATED).settle((attempt, result) -> { }).unknown(id -> { })
            .build();
    }
}
