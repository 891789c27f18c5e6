package idem.bank;

import com.zaxxer.hikari.HikariDataSource;
import idem.Idempotent;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Routes the tenants north and south to schemas of their own, which share one install of idem. */
@RestController
class Tenants {
    private static final ThreadLocal<String> CURRENT = new ThreadLocal<>();

    @Autowired JdbcTemplate db;

    @Component
    static class Routing implements BeanPostProcessor {
        @Override
        public Object postProcessAfterInitialization(Object bean, String name) {
            return bean instanceof HikariDataSource ? routed((HikariDataSource) bean) : bean;
        }

        private static DataSource routed(HikariDataSource pool) {
            var routing = new AbstractRoutingDataSource() {
                @Override
                protected Object determineCurrentLookupKey() {
                    return CURRENT.get();
                }
            };
            routing.setDefaultTargetDataSource(pool);
            routing.setTargetDataSources(Map.of("north", inSchema(pool, "north"), "south", inSchema(pool, "south")));
            routing.afterPropertiesSet();
            return routing;
        }

        private static DataSource inSchema(HikariDataSource pool, String schema) {
            return new DriverManagerDataSource(pool.getJdbcUrl() + "?currentSchema=" + schema + ",public",
                pool.getUsername(), pool.getPassword());
        }
    }

    @Bean
    static Filter tenantOfHeader() {
        return (request, response, chain) -> {
            CURRENT.set(((HttpServletRequest) request).getHeader("Tenant"));
            try {
                chain.doFilter(request, response);
            } finally {
                CURRENT.remove();
            }
        };
    }

    @Idempotent("schema")
    @PostMapping("/schema")
    String schema(@RequestParam(required = false) String tenant) {
        if (tenant != null) {
            CURRENT.set(tenant);
        }
        return db.queryForObject("SELECT current_schema", String.class);
    }
}
