package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import org.junit.jupiter.api.Test;

/** The hashes that 0.8.0 stores. If one changed, a retry that spans an upgrade would be refused. */
class StoredHashesTest extends StoreCase {
    private static final String FORM = "application/x-www-form-urlencoded";
    private static final String PARTS = """
        --cut
        Content-Disposition: form-data; name="title"

        Café
        --cut
        Content-Disposition: form-data; name="file"; filename="menu.txt"

        tea
        --cut
        Content-Disposition: form-data; name="file"; filename="bill.txt"

        4.90
        --cut--
        """.replace("\n", "\r\n");

    @Test
    void eachKindOfBodyKeepsItsHash() {
        assertAll(
            () -> assertHash("e62358a02aff4cd5b353b4a9872b347331a332889cb32d526117cf9ae2fc07c3",
                post("/scripted", JSON, "{\"price\": 4.90, \"item\": \"café\"}")),
            () -> assertHash("2a0a09a31043133dbb02253b080a8d9be0c1994b7da3b42153299936bf64703f",
                post("/scripted", "application/merge-patch+json", "{\"item\": null}")),
            () -> assertHash("9012ee5779b7b2a294dfc3d28803ce2d5a3daf9fa8c80dfb1c4386c28df7b009",
                post("/scripted", FORM, "b=caf%C3%A9+noir&a=2&a=1")),
            () -> assertHash("3a1a9dc75f55c401cbc1cdc0108987afb4924f8bca691a163a71770dac2207bc",
                post("/scripted?a=0", FORM, "").PUT(BodyPublishers.ofString("a=1&b="))),
            () -> assertHash("5cf6fd966438793cc1bec0336df2c5104e9054a4d2fb298970db45527860c5cc",
                post("/scripted", "multipart/form-data; boundary=cut", PARTS)),
            () -> assertHash("427281ea7f8d36995f1a3ea0b631d232599611d8031edf736bf05f33d5ac678c",
                post("/scripted", "application/octet-stream", "{ \0 }")),
            () -> assertHash("21ddaf5b45b2c2422e0934cd7f1d23baae2af2b4d32012b1f973da0b0557a767",
                post("/scripted")),
            () -> assertHash("21ddaf5b45b2c2422e0934cd7f1d23baae2af2b4d32012b1f973da0b0557a767",
                post("/scripted", JSON, "")),
            () -> assertHash("2b802121e0acbd1cc1ac8e9e22b327519d5b35e67783ae6dc08c3fa03e94f0c2",
                post("/scripted?b=x%20y&a")));
    }

    @Test
    void onceWithAPathReplaysWhatTheWrapperHasStored() {
        String body = "{\"item\": \"tea\"}";
        assertReplayedByOnce(post("/scripted?a=1", JSON, body),
            Request.of("asha", "key-1", body.getBytes(UTF_8)).path("/scripted?a=1"));
        assertReplayedByOnce(post("/scripted"), Request.of("asha", "key-1", null).path("/scripted"));
    }

    private void assertReplayedByOnce(HttpRequest.Builder first, Request retry) {
        empty();
        assertAnswer(200, "done", send(first));
        String operation = jdbc.queryForObject("SELECT operation FROM idem.idempotency", String.class);
        Response replay = store.getBean(Idem.class).once(operation, retry, id -> DatabaseCase.CREATED);
        assertEquals("done", new String(replay.body(), UTF_8));
    }

    private void assertHash(String hash, HttpRequest.Builder request) {
        empty();
        assertAnswer(200, "done", send(request));
        assertEquals(hash,
            jdbc.queryForObject("SELECT encode(request_hash, 'hex') FROM idem.idempotency", String.class));
    }
}
