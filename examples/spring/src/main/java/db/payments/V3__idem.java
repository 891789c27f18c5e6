package db.payments;

import db.InstallIdem;

/** Installs idem in the database of the payments service. */
public class V3__idem extends InstallIdem {
    public V3__idem() {
        super("SELECT idem.grant_rights('application', 'school_payments'), idem.grant_rights('relay', 'school_relay')");
    }
}
