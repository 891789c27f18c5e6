package db.enrollment;

import db.InstallIdem;

/** Installs idem in the database of the enrollment service. */
public class V4__idem extends InstallIdem {
    public V4__idem() {
        super("SELECT idem.grant_rights('consumer', 'school_enrollment')");
    }
}
