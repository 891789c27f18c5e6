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

/** The mappers of both Spring Boots, whichever of them the tests run on. ContextsTest goes through a call. */
class MappersTest {
    private static final String OF_BOTH = "idem.internal.common.Contexts#ofBoth";
    private static final String OF_JACKSON_2 = "idem.internal.common.Contexts#ofJackson2";
    private static final String OF_JACKSON_3 = "idem.internal.common.Contexts#ofJackson3";
    private static final Json.Mapper JACKSON_2 = new Jackson2();
    private static final Json.Mapper JACKSON_3 = new Jackson3();
    private static final JsonMapper DEFAULTS = new JsonMapper();

    static class UnreadableFinal {
        public final Contexts.Priced total = null;
    }

    @ParameterizedTest
    @MethodSource({OF_BOTH, OF_JACKSON_2})
    void bothReadWhatJackson2HasWritten(Object context) throws IOException {
        String json = JACKSON_2.writeStrictly(context);
        assertEquals(fieldsOf(context), fieldsOf(JACKSON_2.read(json, context.getClass())), json);
        assertEquals(fieldsOf(context), fieldsOf(JACKSON_3.read(json, context.getClass())), json);
    }

    @ParameterizedTest
    @MethodSource({OF_BOTH, OF_JACKSON_3})
    void jackson3ReadsWhatItHasWritten(Object context) throws IOException {
        String json = JACKSON_3.writeStrictly(context);
        assertEquals(fieldsOf(context), fieldsOf(JACKSON_3.read(json, context.getClass())), json);
    }

    @ParameterizedTest
    @MethodSource({OF_BOTH, OF_JACKSON_2, OF_JACKSON_3})
    void jackson3WritesWithItsDefaults(Object context) throws IOException {
        assertEquals(DEFAULTS.writeValueAsString(context), JACKSON_3.write(context));
        assertEquals(DEFAULTS.writeValueAsString(context), JACKSON_3.writeStrictly(context));
    }

    @Test
    void bothWriteNanAndInfinityWithoutQuotes() throws IOException {
        Object[] numbers = {Double.NaN, Float.POSITIVE_INFINITY, new double[] {Double.NEGATIVE_INFINITY}, "NaN"};
        assertEquals("[NaN,Infinity,[-Infinity],\"NaN\"]", JACKSON_2.write(numbers));
        assertEquals("[NaN,Infinity,[-Infinity],\"NaN\"]", JACKSON_3.write(numbers));
    }

    @Test
    void annotationsKeepTheNames() throws IOException {
        Object context = new Contexts.Annotated().with("ann");
        assertEquals(DEFAULTS.readTree(JACKSON_2.write(context)), DEFAULTS.readTree(JACKSON_3.write(context)));
    }

    @Test
    void jackson3ReadsWhatJackson2HasWrittenWithTheModulesOfSpringBoot() throws IOException {
        assertEquals("AcronymInConstructor{cents=4990, iban=DE02}",
            fieldsOf(JACKSON_3.read("{\"iban\": \"DE02\", \"cents\": 4990}", Contexts.AcronymInConstructor.class)));
        assertEquals("Optionals{absent=Optional.empty, present=Optional[a]}",
            fieldsOf(JACKSON_3.read("{\"absent\": null, \"present\": \"a\"}", Contexts.Optionals.class)));
    }

    @Test
    void aValueThatCannotBeReadIsAnError() {
        assertThrows(JacksonException.class, () -> JACKSON_3.read("{\"total\": {}}", UnreadableFinal.class));
        assertThrows(JacksonException.class, () -> JACKSON_3.read("{\"plan\": \"GOLD\"}", Contexts.Enums.class));
        assertThrows(JacksonException.class,
            () -> JACKSON_3.read("{\"shares\": {\"ann\": \"half\"}}", Contexts.OnlyGetters.class));
    }
}
