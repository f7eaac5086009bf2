import java.util.Collections;
import javax.persistence.EntityManager;
import javax.persistence.EntityManagerFactory;
import javax.persistence.LockModeType;
import javax.persistence.Persistence;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.vendor.EclipseLinkJpaDialect;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** Pays order 42 in a Spring transaction that JPA and JdbcTemplate share, and prints the number of paid orders. */
final class Main {
    private static EntityManager entityManager;
    private static JdbcTemplate jdbcTemplate;

    // The documented method goes here.

    public static void main(String[] arguments) {
        String url = "jdbc:postgresql://" + System.getenv("PGHOST") + ":" + System.getenv("PGPORT") + "/"
            + System.getenv("PGDATABASE");
        DataSource source = new DriverManagerDataSource(url, System.getenv("PGUSER"), "");
        EntityManagerFactory factory = Persistence.createEntityManagerFactory(
            "shop", Collections.singletonMap("javax.persistence.nonJtaDataSource", source));
        JpaTransactionManager transactions = new JpaTransactionManager(factory);
        transactions.setDataSource(source);
        transactions.setJpaDialect(new EclipseLinkJpaDialect());
        entityManager = SharedEntityManagerCreator.createSharedEntityManager(factory);
        jdbcTemplate = new JdbcTemplate(source);
        // The template does what the proxy for @Transactional would do, without an application context.
        new TransactionTemplate(transactions).execute(status -> {
            new Main().pay(42);
            return null;
        });
        System.out.println(jdbcTemplate.queryForObject("SELECT count(*) FROM orders WHERE status = 'paid'", Long.class));
    }
}
