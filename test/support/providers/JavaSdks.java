import com.twilio.exception.ApiException;
import com.twilio.exception.RestException;
import com.twilio.http.HttpMethod;
import com.twilio.http.NetworkHttpClient;
import com.twilio.http.TwilioRestClient;
import idem.Call;
import idem.Idem;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import okhttp3.OkHttpClient;
import org.apache.hc.client5.http.classic.methods.HttpGet;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * For test/t/calls/java_sdks.pl. Its arguments are the URLs of the database and of mock.py. For each name of an HTTP
 * client or SDK that it reads, it makes a scheduled call with that one, and prints a line.
 */
final class JavaSdks {
    private final String mock;
    private final Idem idem;
    private final TransactionTemplate transactions;
    private final Map<String, Call.Send<Object, Object>> clients = Map.of(
        "okhttp", (attempt, left) -> withOkHttp(),
        "apache4", (attempt, left) -> withApache4(),
        "apache5", (attempt, left) -> withApache5(),
        "twilio", (attempt, left) -> withTwilio());

    private JavaSdks(String database, String mock) {
        var dataSource = new DriverManagerDataSource(database);
        var manager = new JdbcTransactionManager(dataSource);
        this.mock = mock;
        idem = new Idem(dataSource, manager);
        transactions = new TransactionTemplate(manager);
    }

    public static void main(String[] arguments) {
        var out = System.out;
        System.setOut(System.err);      // for the log
        var program = new JavaSdks(arguments[0], arguments[1]);
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).lines()
            .forEach(line -> out.println(program.run(line)));
    }

    private String run(String client) {
        Call<Object, Object> call = idem.call("other", Object.class).namespace(null).timeout(Duration.ofMinutes(1))
            .send(clients.get(client)).build();
        transactions.executeWithoutResult(status -> call.schedule("shop", "k", null));
        call.recover();
        return "done";
    }

    private Object withOkHttp() throws IOException {
        return new OkHttpClient().newCall(new okhttp3.Request.Builder().url(mock + "/other").build()).execute();
    }

    private Object withApache4() throws IOException {
        return org.apache.http.impl.client.HttpClients.createMinimal()
            .execute(new org.apache.http.client.methods.HttpGet(mock + "/other"));
    }

    private Object withApache5() throws IOException {
        return HttpClients.createDefault().executeOpen(null, new HttpGet(mock + "/other"), null);
    }

    /** The steps of MessageCreator, whose host can't be changed. */
    private Object withTwilio() {
        var request = new com.twilio.http.Request(HttpMethod.POST, mock + "/Messages.json");
        var response = new NetworkHttpClient().makeRequest(request);
        var mapper = new TwilioRestClient.Builder("AC1", "token").build().getObjectMapper();
        throw new ApiException(RestException.fromJson(response.getStream(), mapper));
    }
}
