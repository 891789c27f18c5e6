package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.internal.common.Fault;
import idem.internal.common.Json;
import java.io.IOException;
import java.sql.SQLException;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.springframework.web.client.RestClientException;

class ConsumerTest {
    @Test
    void aRecordKeepsItsBytesAndItsLastId() {
        var record = new ConsumerRecord<>("t", 1, 2, bytes("k"), new byte[] {-1});
        record.headers().add("ce_id", bytes("old")).add("empty", null).add("ce_id", bytes("a\nb"));
        Message message = Message.from(record);

        assertArrayEquals(bytes("k"), message.key());
        assertArrayEquals(new byte[] {-1}, message.value());
        assertEquals(6, message.headers().size());
        assertNull(message.header("empty"));
        assertEquals("event 'a%0Ab' from t/1/2", message.toString());
    }

    @Test
    void aRecordThatWasParsedIsNotHandled() {
        assertThrows(Unhandled.class, () -> Message.from(new ConsumerRecord<>("t", 1, 2, null, Map.of())));
        assertThrows(Unhandled.class, () -> Message.from(new ConsumerRecord<>("t", 1, 2, null, "decoded")));
    }

    @Test
    void aFaultIsClassifiedByItsInnermostCause() {
        assertEquals(Fault.DEPLOYMENT, Fault.of(wrapped(new SQLException("", "42P01"))));
        assertEquals(Fault.TRANSIENT, Fault.of(wrapped(new SQLException("", "53100"))));
        assertEquals(Fault.TRANSIENT, Fault.of(wrapped(new SQLException("no more connections allowed", "08P01"))));
        assertEquals(Fault.DEPLOYMENT, Fault.of(wrapped(new SQLException("SASL authentication failed", "08P01"))));
        assertEquals(Fault.MALFORMED, Fault.of(wrapped(new SQLException("", "22P02"))));
        assertEquals(Fault.MALFORMED, Fault.of(assertThrows(RuntimeException.class, () -> Json.read("{", Map.class))));
        assertEquals(Fault.DEPLOYMENT, Fault.of(assertThrows(RuntimeException.class,
            () -> Json.read("{}", Runnable.class))));
        assertEquals(Fault.MALFORMED, Fault.of(new NumberFormatException()));
        assertEquals(Fault.DOUBTFUL, Fault.of(wrapped(new IOException())));
        assertEquals(Fault.DOUBTFUL, Fault.of(new RestClientException("404")));
        assertEquals(Fault.INPUT, Fault.of(new NullPointerException()));
    }

    private static Exception wrapped(Exception cause) {
        return new RuntimeException(new IllegalStateException(cause));
    }

    private static byte[] bytes(String text) {
        return text.getBytes(UTF_8);
    }
}
