package idem.internal.common;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.annotation.JsonUnwrapped;
import com.fasterxml.jackson.annotation.JsonValue;
import java.io.IOException;
import java.math.BigDecimal;
import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.Month;
import java.time.MonthDay;
import java.time.OffsetDateTime;
import java.time.Period;
import java.time.Year;
import java.time.YearMonth;
import java.time.ZoneId;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Date;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.springframework.util.ReflectionUtils;
import tools.jackson.databind.annotation.JsonDeserialize;
import tools.jackson.databind.annotation.JsonPOJOBuilder;

/** Contexts that the defaults of Jackson 2 and 3 treat differently. They are compared by their fields. */
public final class Contexts {
    private Contexts() { }

    /** Both Jacksons write all of their values. */
    public static Stream<Object> ofBoth() {
        return Stream.of(new FinalField(4990), new FinalList().with("ann"), new OnlyGetters().with("ann"),
            new GetterBesideCreator("id").with("ann"), new FinalKinds("ann"), new Acronyms().with("DE02"),
            new AcronymsWithoutSetters("DE02"), new AcronymInCreator("DE02"), new InheritedAcronyms().with("DE02"),
            new Enums(Plan.PRO, Set.of(Plan.PRO), EnumSet.of(Plan.PRO), Map.of(Plan.PRO, 1),
                new EnumMap<>(Map.of(Plan.PRO, 1)), Plan.PRO, ChronoUnit.DAYS),
            new Times(Month.MARCH, Map.of(Month.MARCH, 1), DayOfWeek.MONDAY, Year.of(2020), YearMonth.of(2020, 3),
                MonthDay.of(3, 4), LocalDate.of(2020, 3, 4), LocalDateTime.of(2020, 3, 4, 5, 6),
                Instant.ofEpochSecond(1, 2), OffsetDateTime.parse("2020-03-04T05:06Z"), Duration.ofMillis(1500),
                Period.ofDays(3), ZoneId.of("Asia/Kolkata"), new Date(1000)),
            new Locales(Locale.GERMANY, Locale.forLanguageTag("zh-Hans-CN"), Map.of(Locale.GERMANY, 1)),
            new PrivateParts(new Code("x")), new TwoConstructors(4990, "EUR"), new Annotated().with("ann"),
            new Built.Builder().cents(4990).currency("EUR").build(),
            new BuiltWithPrefix.Builder().withCents(4990).build(), new OnlyGettersOfEnums().with(Plan.PRO));
    }

    /** Jackson 2 can't read them back, or not without a module, whereas Jackson 3 can. */
    public static Stream<Object> ofJackson3() {
        return Stream.of(new TwoCases().with("a", "b"), new SecondCaseInSubclass().with("a", "b"),
            new ComputedInRecord(List.of("a")), new ComputedLists().with("a"), new ComputedFinal(4990, 2),
            new Swapped(Side.BUY, Map.of(Side.BUY, 1)), new Optionals(Optional.of("a"), Optional.empty()),
            new AcronymInConstructor("DE02", 4990), new Referenced(Reference.valueOf("#7")),
            new AnnotatedAccessors().with("bank"));
    }

    /** Jackson 3 does not write all of their values. */
    public static Stream<Object> ofJackson2() {
        return Stream.of(new SmallInitial().with(7));
    }

    /** What a service on Spring Boot 3.5 has stored. */
    public static String writtenByJackson2(Object context) throws IOException {
        return Jackson2.MAPPER.writeValueAsString(context);
    }

    /** The values of all fields, with no help from Jackson. */
    public static String fieldsOf(Object value) {
        if (value == null || value instanceof Enum || value.getClass().getEnclosingClass() != Contexts.class) {
            return String.valueOf(value instanceof Enum<?> constant ? constant.name() : value);
        }
        var fields = new TreeMap<String, String>();
        ReflectionUtils.doWithFields(value.getClass(), field -> {
            field.setAccessible(true);
            fields.put(field.getName(), fieldsOf(field.get(value)));
        });
        return value.getClass().getSimpleName() + fields;
    }

    static class FinalField {
        private final long cents;

        FinalField() {
            this(0);
        }

        FinalField(long amount) {
            cents = amount;
        }

        public long getCents() {
            return cents;
        }
    }

    static class FinalList {
        private final List<String> recipients = new ArrayList<>();

        public List<String> getRecipients() {
            return recipients;
        }

        FinalList with(String recipient) {
            recipients.add(recipient);
            return this;
        }
    }

    /** No field has its getter's name. */
    static class OnlyGetters {
        private final List<String> list = new ArrayList<>();
        private final Map<String, BigDecimal> map = new TreeMap<>(Map.of("fee", BigDecimal.ONE));

        public List<String> getRecipients() {
            return list;
        }

        public Map<String, BigDecimal> getShares() {
            return map;
        }

        OnlyGetters with(String recipient) {
            list.add(recipient);
            map.put(recipient, new BigDecimal("49.90"));
            return this;
        }
    }

    static class OnlyGettersOfEnums {
        private final Set<Plan> set = new HashSet<>();
        private final Map<Plan, Integer> map = new HashMap<>();

        public Set<Plan> getPlans() {
            return set;
        }

        public Map<Plan, Integer> getSeats() {
            return map;
        }

        OnlyGettersOfEnums with(Plan plan) {
            set.add(plan);
            map.put(plan, 3);
            return this;
        }
    }

    /** As Lombok generates it. */
    @JsonDeserialize(builder = Built.Builder.class)
    @com.fasterxml.jackson.databind.annotation.JsonDeserialize(builder = Built.Builder.class)
    static final class Built {
        private final long cents;
        private final String currency;

        private Built(Builder builder) {
            cents = builder.givenCents;
            currency = builder.givenCurrency;
        }

        public long getCents() {
            return cents;
        }

        public String getCurrency() {
            return currency;
        }

        @JsonPOJOBuilder(withPrefix = "")
        @com.fasterxml.jackson.databind.annotation.JsonPOJOBuilder(withPrefix = "")
        static class Builder {
            private long givenCents;
            private String givenCurrency;

            public Builder cents(long cents) {
                givenCents = cents;
                return this;
            }

            public Builder currency(String currency) {
                givenCurrency = currency;
                return this;
            }

            public Built build() {
                return new Built(this);
            }
        }
    }

    @JsonDeserialize(builder = BuiltWithPrefix.Builder.class)
    @com.fasterxml.jackson.databind.annotation.JsonDeserialize(builder = BuiltWithPrefix.Builder.class)
    static final class BuiltWithPrefix {
        private final long cents;

        private BuiltWithPrefix(Builder builder) {
            cents = builder.givenCents;
        }

        public long getCents() {
            return cents;
        }

        static class Builder {
            private long givenCents;

            public Builder withCents(long cents) {
                givenCents = cents;
                return this;
            }

            public BuiltWithPrefix build() {
                return new BuiltWithPrefix(this);
            }
        }
    }

    static class GetterBesideCreator extends OnlyGetters {
        private final String id;

        @JsonCreator
        GetterBesideCreator(@JsonProperty("id") String id) {
            this.id = id;
        }

        public String getId() {
            return id;
        }
    }

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME)
    @JsonSubTypes(@JsonSubTypes.Type(value = Card.class, name = "card"))
    interface Method { }

    record Card(String holder) implements Method { }

    static class FinalKinds {
        public final BigDecimal amount;
        public final String cleared;
        public final Method method;
        public final List<Method> others;
        @JsonUnwrapped
        public final FinalField unwrapped;

        FinalKinds() {
            amount = BigDecimal.ZERO;
            cleared = "default";
            method = null;
            others = List.of();
            unwrapped = null;
        }

        FinalKinds(String holder) {
            amount = new BigDecimal("12345678901234567890.10");
            cleared = null;
            method = new Card(holder);
            others = List.of(method);
            unwrapped = new FinalField(4990);
        }
    }

    static class Acronyms {
        private String iban;
        private String link;
        private String eTag;
        private boolean sepa;

        public String getIBAN() {
            return iban;
        }

        public void setIBAN(String value) {
            iban = value;
        }

        public String getURLPath() {
            return link;
        }

        public void setURLPath(String value) {
            link = value;
        }

        public String getETag() {
            return eTag;
        }

        public void setETag(String value) {
            eTag = value;
        }

        public boolean isSEPA() {
            return sepa;
        }

        public void setSEPA(boolean value) {
            sepa = value;
        }

        Acronyms with(String text) {
            iban = text;
            link = text + " link";
            eTag = text + " tag";
            sepa = true;
            return this;
        }
    }

    static class InheritedAcronyms extends Acronyms { }

    static class AcronymsWithoutSetters {
        private final String iban;
        private String bic;

        AcronymsWithoutSetters() {
            this(null);
        }

        AcronymsWithoutSetters(String text) {
            iban = text;
            bic = text;
        }

        public String getIBAN() {
            return iban;
        }

        public String getBIC() {
            return bic;
        }
    }

    static class AcronymInCreator {
        private final String account;

        @JsonCreator
        AcronymInCreator(@JsonProperty("iban") String iban) {
            account = iban;
        }

        public String getIBAN() {
            return account;
        }
    }

    /** Jackson 2 needs a module for the names of parameters. */
    public static class AcronymInConstructor {
        private final String iban;
        private final long cents;

        public AcronymInConstructor(String iban, long cents) {
            this.iban = iban;
            this.cents = cents;
        }

        public String getIBAN() {
            return iban;
        }

        public long getCents() {
            return cents;
        }
    }

    static class SmallInitial {
        public long cents = 4990;
        private int xCoord;

        public int getxCoord() {
            return xCoord;
        }

        public void setxCoord(int value) {
            xCoord = value;
        }

        SmallInitial with(int value) {
            xCoord = value;
            return this;
        }
    }

    enum Plan {
        @JsonEnumDefaultValue
        FREE,
        PRO;

        @Override
        public String toString() {
            return "the plan " + name().toLowerCase(Locale.ROOT);
        }
    }

    record Enums(Plan plan, Set<Plan> set, EnumSet<Plan> enumSet, Map<Plan, Integer> map,
        EnumMap<Plan, Integer> enumMap,
        @JsonFormat(with = JsonFormat.Feature.READ_UNKNOWN_ENUM_VALUES_USING_DEFAULT_VALUE) Plan withDefault,
        ChronoUnit unit) { }

    record Times(Month month, Map<Month, Integer> byMonth, DayOfWeek day, Year year, YearMonth yearMonth,
        MonthDay monthDay, LocalDate date, LocalDateTime local, Instant instant, OffsetDateTime offset,
        Duration duration, Period period, ZoneId zone, Date old) { }

    record Locales(Locale plain, Locale withScript, Map<Locale, Integer> asKey) { }

    static final class Code {
        private final String text;

        private Code(String text) {
            this.text = text;
        }

        @JsonValue
        String text() {
            return text;
        }
    }

    static final class PrivateParts {
        private Code value;

        private PrivateParts() { }

        private PrivateParts(Code code) {
            value = code;
        }

        public Code getCode() {
            return value;
        }

        void setCode(Code code) {
            value = code;
        }
    }

    /** Jackson 3 prefers the second constructor, whose parameters are not named like the properties. */
    public static class TwoConstructors {
        private final long cents;
        private final String currency;

        public TwoConstructors() {
            this(0, null);
        }

        public TwoConstructors(long amount, String unit) {
            cents = amount;
            currency = unit;
        }

        public long getCents() {
            return cents;
        }

        public String getCurrency() {
            return currency;
        }
    }

    static class Capitals {
        String upper;

        public String getURL() {
            return upper;
        }

        public void setURL(String value) {
            upper = value;
        }
    }

    static class SecondCaseInSubclass extends Capitals {
        private String lower;

        public String getUrl() {
            return lower;
        }

        public void setUrl(String value) {
            lower = value;
        }

        Object with(String first, String second) {
            upper = first;
            lower = second;
            return this;
        }
    }

    static class TwoCases {
        private String upper;
        private String url;

        public String getURL() {
            return upper;
        }

        public void setURL(String value) {
            upper = value;
        }

        public String getUrl() {
            return url;
        }

        Object with(String first, String second) {
            upper = first;
            url = second;
            return this;
        }
    }

    record ComputedInRecord(List<String> lines) {
        public List<String> getSkus() {
            return List.copyOf(lines);
        }
    }

    static class ComputedLists {
        private List<String> lines;

        public List<String> getLines() {
            return lines;
        }

        public void setLines(List<String> value) {
            lines = value;
        }

        public List<String> getAll() {
            return lines;
        }

        public List<String> getTheSameLines() {
            return lines;
        }

        public List<String> getCopy() {
            return List.copyOf(lines);
        }

        public List<String> getFew() {
            return lines == null ? List.of() : List.copyOf(lines);
        }

        public List<Priced> getPrices() {
            return List.of(new Price(lines.size()));
        }

        /** No setters, although their names begin like one. */
        public void settle(Priced price) {
            lines.clear();
        }

        public void settle(Method method) {
            lines.clear();
        }

        Object with(String line) {
            lines = List.of(line);
            return this;
        }
    }

    interface Priced { }

    record Price(long cents) implements Priced { }

    public static class ComputedFinal {
        public final long cents;
        public final int count;
        public final Priced total;

        public ComputedFinal(long cents, int count) {
            this.cents = cents;
            this.count = count;
            total = new Price(cents * count);
        }
    }

    enum Side {
        BUY, SELL;

        @Override
        public String toString() {
            return this == BUY ? "SELL" : "BUY";
        }
    }

    record Swapped(Side side, Map<Side, Integer> bySide) { }

    /** Its factory, and not its constructor, reads what it writes. */
    static final class Reference {
        private final String number;

        private Reference(String number) {
            this.number = number;
        }

        public static Reference valueOf(String text) {
            return new Reference(text.substring(1));
        }

        @JsonValue
        String text() {
            return "#" + number;
        }
    }

    static class AnnotatedAccessors {
        private String issuer;
        private boolean is3ds;
        private int position;

        @JsonProperty("issuer")
        public String issuer() {
            return issuer;
        }

        @JsonProperty("secure")
        public boolean is3ds() {
            return is3ds;
        }

        @JsonProperty("x")
        public int getxCoord() {
            return position;
        }

        @JsonProperty("x")
        public void setxCoord(int value) {
            position = value;
        }

        Object with(String text) {
            issuer = text;
            is3ds = true;
            position = 7;
            return this;
        }
    }

    record Referenced(Reference reference) { }

    enum AnnotatedSide {
        @JsonProperty("BUY")
        BUY,
        @JsonProperty("SELL")
        SELL;

        @Override
        public String toString() {
            return "SELL";
        }
    }

    /** The README's remedy for each name that changes, and for each value that would be lost. */
    static class Annotated {
        public AnnotatedSide first;
        public AnnotatedSide second;
        private String iban;
        private int xCoord;
        @JsonProperty("recipients")
        private final List<String> list = new ArrayList<>();

        @JsonProperty("iban")
        public String getIBAN() {
            return iban;
        }

        @JsonProperty("xCoord")
        public int getxCoord() {
            return xCoord;
        }

        public List<String> getRecipients() {
            return List.copyOf(list);
        }

        Annotated with(String text) {
            first = AnnotatedSide.BUY;
            second = AnnotatedSide.SELL;
            iban = text;
            xCoord = 7;
            list.add(text);
            return this;
        }
    }

    record Optionals(Optional<String> present, Optional<String> absent) { }
}
