package idem;

import idem.conformance.Effect;
import jakarta.persistence.EntityManager;
import javax.sql.DataSource;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Hibernate with a handling mode, and an Idem for it. With null, the mode is Hibernate's default, not Spring's. */
final class PersistenceUnit implements AutoCloseable {
    final Idem idem;
    final EntityManager entities;

    private final LocalContainerEntityManagerFactoryBean factory = new LocalContainerEntityManagerFactoryBean();

    PersistenceUnit(DataSource dataSource, String handlingMode) {
        var hibernate = new HibernateJpaVendorAdapter();
        if (handlingMode == null) {
            hibernate.setPrepareConnection(false);
        } else {
            factory.getJpaPropertyMap().put("hibernate.connection.handling_mode", handlingMode);
        }
        factory.setJpaVendorAdapter(hibernate);
        factory.setDataSource(dataSource);
        factory.setPackagesToScan(Effect.class.getPackageName());
        factory.afterPropertiesSet();
        idem = new Idem(dataSource, new JpaTransactionManager(factory.getObject()));
        entities = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
    }

    /** As open-in-view does for each request. */
    void inView(Runnable request) {
        try (EntityManager open = factory.getObject().createEntityManager()) {
            TransactionSynchronizationManager.bindResource(factory.getObject(), new EntityManagerHolder(open));
            request.run();
        } finally {
            TransactionSynchronizationManager.unbindResource(factory.getObject());
        }
    }

    @Override
    public void close() {
        idem.close();
        factory.destroy();
    }
}
