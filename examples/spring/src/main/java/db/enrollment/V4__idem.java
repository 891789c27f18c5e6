package db.enrollment;

import db.InstallIdem;
import java.util.Map;

/** Installs idem in the database of the enrollment service. */
public class V4__idem extends InstallIdem {
    public V4__idem() {
        super(Map.of("school_enrollment", "consumer"));
    }
}
