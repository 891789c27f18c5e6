/* Calls idem through MyBatis without Spring, with and without each of the guide's options.  Usage: Mappers.java URL */

import java.util.function.BiPredicate;
import org.apache.ibatis.annotations.Options;
import org.apache.ibatis.annotations.Param;
import org.apache.ibatis.annotations.Select;
import org.apache.ibatis.datasource.pooled.PooledDataSource;
import org.apache.ibatis.mapping.Environment;
import org.apache.ibatis.session.Configuration;
import org.apache.ibatis.session.SqlSessionFactory;
import org.apache.ibatis.session.SqlSessionFactoryBuilder;
import org.apache.ibatis.transaction.jdbc.JdbcTransactionFactory;

class Mappers {
    interface Shop {
        String APPLY = "SELECT inbox_apply('wallet', #{id})";

        @Select(value = APPLY, affectData = true)
        @Options(flushCache = Options.FlushCachePolicy.TRUE)
        boolean advised(@Param("id") byte[] id);

        @Select(APPLY)
        @Options(flushCache = Options.FlushCachePolicy.TRUE)
        boolean withoutAffectData(@Param("id") byte[] id);

        @Select(value = APPLY, affectData = true)
        boolean withoutFlushCache(@Param("id") byte[] id);

        @Select(value = "SELECT outbox_emit('t', #{key}, #{type}, #{doc}::jsonb)", affectData = true)
        @Options(flushCache = Options.FlushCachePolicy.TRUE)
        String emit(@Param("key") int key, @Param("type") String type, @Param("doc") String doc);
    }

    /* The first delivery fails before its effect.  Then a batch has the message twice. */
    static void deliver(SqlSessionFactory sessions, String name, BiPredicate<Shop, byte[]> isNew) {
        byte[] id = name.getBytes();
        try (var session = sessions.openSession()) {
            isNew.test(session.getMapper(Shop.class), id);
            session.rollback();
        }
        try (var session = sessions.openSession()) {
            Shop shop = session.getMapper(Shop.class);
            for (boolean apply : new boolean[] {isNew.test(shop, id), isNew.test(shop, id)}) {
                if (apply) {
                    shop.emit(42, name, "{}");
                }
            }
            session.commit();
        }
    }

    public static void main(String[] arguments) {
        var pool = new PooledDataSource("org.postgresql.Driver", arguments[0], null);
        var configuration = new Configuration(new Environment("test", new JdbcTransactionFactory(), pool));
        configuration.addMapper(Shop.class);
        var sessions = new SqlSessionFactoryBuilder().build(configuration);
        deliver(sessions, "advised", Shop::advised);
        deliver(sessions, "without affectData", Shop::withoutAffectData);
        deliver(sessions, "without flushCache", Shop::withoutFlushCache);
    }
}
