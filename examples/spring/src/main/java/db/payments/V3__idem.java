package db.payments;

import db.InstallIdem;
import java.util.Map;

/** Installs idem in the database of the payments service. */
public class V3__idem extends InstallIdem {
    public V3__idem() {
        super(Map.of("school_payments", "application", "school_relay", "relay"));
    }
}
