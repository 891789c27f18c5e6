package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonIgnore;
import idem.internal.common.Json;
import idem.internal.common.JsonFormat;
import idem.internal.common.Settings;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Month;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.context.properties.bind.DataObjectPropertyName;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.transaction.TransactionDefinition;
import tools.jackson.databind.JsonNode;

/** The properties under idem, apart from those that have tests of their own. */
class SettingsTest extends ListenerCase {
    record Due(Month month) { }

    public static class Account {
        @JsonIgnore
        private final String pin = "1234";

        public String getPIN() {
            return pin;
        }
    }

    @AfterEach
    void restoreTheFormat() {
        Json.publishAs(JsonFormat.JACKSON3);
    }

    @Test
    void aCallWithoutANamespaceHasThatOfTheProperty() {
        properties.put("idem.namespace", "shop/staging");
        launch();
        String byDefault = callKeyOf(sms());
        assertEquals(callKeyOf(sms().namespace("shop/staging")), byDefault);
        assertNotEquals(callKeyOf(sms().namespace("shop/live")), byDefault);
    }

    @Test
    void anEmptyPropertyIsNone() {
        properties.put("idem.namespace", "");
        launch();
        assertRefused("property idem.namespace", () -> callKeyOf(sms()));
    }

    @Test
    void aMissingVariableInItFailsTheStart() {
        properties.put("idem.namespace", "shop/${STAGE_OF_SHOP}");
        assertTrue(assertThrows(RuntimeException.class, this::launch).getMessage().contains("STAGE_OF_SHOP"));
    }

    @ParameterizedTest
    @CsvSource({", false, 3", "jackson3, true, 3", "jackson2, false, \"MARCH\"", "jackson2, true, \"MARCH\""})
    void theFormatAppliesToEventsAndResponsesButNotToContexts(String format, boolean boots, String expected) {
        properties.put("spring.jackson.use-jackson2-defaults", boots);
        if (format != null) {
            properties.put("idem.json-format", format);
        }
        launch();
        var due = new Due(Month.MARCH);
        Response response = idem.once("order", 1, "k", BODY, id -> {
            idem.emit("t", 1, "due", due);
            idem.call("sms", Due.class).timeout(Duration.ofMinutes(1)).send((attempt, left) -> true).build()
                .schedule("shop", "a", due);
            return Response.json(200, due);
        });
        assertEquals("{\"month\":" + expected + "}", text(response.body()));
        assertEquals(expected, jdbc.queryForObject("SELECT payload -> 'month' FROM idem.outbox", String.class));
        assertEquals(1, count("idem.idempotency WHERE context -> 'month' = '3'"));
    }

    @Test
    void bootsPropertyAloneFailsTheStart() {
        properties.put("spring.jackson.use-jackson2-defaults", true);
        assertRefused("idem.json-format=jackson2 to write them as on Spring Boot 3.5, or idem.json-format=jackson3",
            this::launch);
    }

    @Test
    void soDoesSpringBoot3() {
        assertRefused("keep idem's package of 0.16.0", () -> IdemAutoConfiguration.requireSpringBoot("3.5.16"));
    }

    @Test
    void nothingIsStoredOfAnIgnoredField() {
        var account = new Account();
        Call<Account, Boolean> sms = idem.call("sms", Account.class).timeout(Duration.ofMinutes(1))
            .send((attempt, left) -> true).build();
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(_ -> {
            assertRefused("in the event's payload", () -> idem.emit("t", 1, "opened", account));
            assertRefused("in the call's context", () -> sms.schedule("shop", "a", account));
            assertRefused("in the response's document", () -> Response.json(200, account));
        });
        assertEquals(0, count("idem.outbox") + count("idem.idempotency"));
    }

    @Test
    void theMetadataForEditorsHasEachPropertyAndItsDefault() throws IOException {
        String json = Files.readString(Path.of("src/main/resources/META-INF/spring-configuration-metadata.json"));
        Map<String, JsonNode> described = new HashMap<>();
        Json.read(json, JsonNode.class).get("properties")
            .forEach(one -> described.put(one.get("name").asString(), one));
        for (var property : Settings.class.getConstructors()[0].getParameters()) {
            JsonNode entry = described.remove("idem." + DataObjectPropertyName.toDashedForm(property.getName()));
            assertNotNull(entry, property.getName());
            if (property.getAnnotation(DefaultValue.class) instanceof DefaultValue given) {
                assertEquals(given.value()[0], entry.get("defaultValue").asString());
            }
        }
        assertEquals(Set.of("management.health.idem.enabled"), described.keySet());
    }

    private Call.Builder<Object, Object> sms() {
        return application.getBean(Idem.class).call("sms", Object.class).timeout(Duration.ofMinutes(1));
    }

    private String callKeyOf(Call.Builder<Object, Object> builder) {
        jdbc.execute("SELECT idem.test_reset()");
        Call<Object, Boolean> sms = builder.send((attempt, left) -> true).build();
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).execute(_ -> sms.schedule("shop", "a", null));
        return jdbc.queryForObject("SELECT context ->> 'call_key' FROM idem.idempotency", String.class);
    }
}
