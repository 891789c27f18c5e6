package idem.internal.common;

import static idem.internal.common.Contexts.fieldsOf;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.json.JsonMapper;

/** How contexts are written and read. ContextsTest goes through a call. */
class MappersTest {
    private static final String OF_BOTH = "idem.internal.common.Contexts#ofBoth";
    private static final String OF_JACKSON_2 = "idem.internal.common.Contexts#ofJackson2";
    private static final String OF_JACKSON_3 = "idem.internal.common.Contexts#ofJackson3";
    private static final JsonMapper DEFAULTS = new JsonMapper();

    static class UnreadableFinal {
        public final Contexts.Priced total = null;
    }

    @ParameterizedTest
    @MethodSource({OF_BOTH, OF_JACKSON_2})
    void jackson3ReadsWhatJackson2HasWritten(Object context) throws IOException {
        String json = Contexts.writtenByJackson2(context);
        assertEquals(fieldsOf(context), fieldsOf(Jackson2.MAPPER.readValue(json, context.getClass())), json);
        assertEquals(fieldsOf(context), fieldsOf(Json.read(json, context.getClass())), json);
    }

    @ParameterizedTest
    @MethodSource({OF_BOTH, OF_JACKSON_3})
    void jackson3ReadsWhatItHasWritten(Object context) {
        String json = Json.context(context);
        assertEquals(fieldsOf(context), fieldsOf(Json.read(json, context.getClass())), json);
    }

    @ParameterizedTest
    @MethodSource({OF_BOTH, OF_JACKSON_2, OF_JACKSON_3})
    void jackson3WritesWithItsDefaults(Object context) {
        assertEquals(DEFAULTS.writeValueAsString(context), Json.context(context));
    }

    @Test
    void nanAndInfinityHaveNoQuotes() {
        Object[] numbers = {Double.NaN, Float.POSITIVE_INFINITY, new double[] {Double.NEGATIVE_INFINITY}, "NaN"};
        assertEquals("[NaN,Infinity,[-Infinity],\"NaN\"]", Json.text(numbers));
    }

    @Test
    void annotationsKeepTheNames() throws IOException {
        Object context = new Contexts.Annotated().with("ann");
        assertEquals(DEFAULTS.readTree(Contexts.writtenByJackson2(context)),
            DEFAULTS.readTree(Json.context(context)));
    }

    @Test
    void jackson3ReadsWhatJackson2HasWrittenWithTheModulesOfSpringBoot() {
        assertEquals("AcronymInConstructor{cents=4990, iban=DE02}",
            fieldsOf(Json.read("{\"iban\": \"DE02\", \"cents\": 4990}", Contexts.AcronymInConstructor.class)));
        assertEquals("Optionals{absent=Optional.empty, present=Optional[a]}",
            fieldsOf(Json.read("{\"absent\": null, \"present\": \"a\"}", Contexts.Optionals.class)));
    }

    @Test
    void aValueThatCannotBeReadIsAnError() {
        assertThrows(JacksonException.class, () -> Json.read("{\"total\": {}}", UnreadableFinal.class));
        assertThrows(JacksonException.class, () -> Json.read("{\"plan\": \"GOLD\"}", Contexts.Enums.class));
        assertThrows(JacksonException.class,
            () -> Json.read("{\"shares\": {\"ann\": \"half\"}}", Contexts.OnlyGetters.class));
    }
}
