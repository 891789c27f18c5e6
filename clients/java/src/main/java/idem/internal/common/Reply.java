package idem.internal.common;

import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;

/** The members of the JSON object in the column answer, with which the packages' own SQL functions reply. */
public final class Reply {
    /** Also gets the row, for its other columns. */
    @FunctionalInterface
    public interface Mapper<T> {
        T map(Reply reply, ResultSet row) throws SQLException;
    }

    private final Map<?, ?> members;

    public Reply(ResultSet row) throws SQLException {
        members = Json.read(row.getString("answer"), Map.class);
    }

    public String text(String name) {
        return (String) members.get(name);
    }

    public boolean isTrue(String name) {
        return (Boolean) members.get(name);
    }

    public Number number(String name) {
        return (Number) members.get(name);
    }

    public List<String> texts(String name) {
        return ((List<?>) members.get(name)).stream().map(String.class::cast).toList();
    }

    public List<Map.Entry<String, String>> headers() {
        return ((List<?>) members.get("headers")).stream().map(header -> (List<?>) header)
            .map(pair -> Map.entry((String) pair.getFirst(), (String) pair.getLast())).toList();
    }
}
