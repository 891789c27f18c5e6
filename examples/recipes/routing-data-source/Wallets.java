package shop.tenants;

import idem.Message;
import org.springframework.jdbc.core.JdbcTemplate;

/** Your effect. It must write only through the given template, which takes part in the inbox's transaction. */
interface Wallets {
    /** Throws if it changes no row, so that the event becomes a dead letter instead of counting as applied. */
    void addPoint(JdbcTemplate db, Message message);
}
