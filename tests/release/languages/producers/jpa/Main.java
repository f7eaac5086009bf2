import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import javax.persistence.EntityManager;
import javax.persistence.EntityManagerFactory;
import javax.persistence.Persistence;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.vendor.EclipseLinkJpaDialect;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs the scenario that the argument names, in Spring transactions that JPA and JdbcTemplate share. */
final class Main {
    private static EntityManager entityManager;
    private static JdbcTemplate jdbcTemplate;
    private static JpaTransactionManager transactions;

    // The documented methods go here.

    public static void main(String[] arguments) throws Exception {
        String url = "jdbc:postgresql://" + System.getenv("PGHOST") + ":" + System.getenv("PGPORT") + "/"
            + System.getenv("PGDATABASE");
        DataSource source = new DriverManagerDataSource(url, System.getenv("PGUSER"), "");
        EntityManagerFactory factory = Persistence.createEntityManagerFactory(
            "shop", Collections.singletonMap("javax.persistence.nonJtaDataSource", source));
        transactions = new JpaTransactionManager(factory);
        transactions.setDataSource(source);
        transactions.setJpaDialect(new EclipseLinkJpaDialect());
        entityManager = SharedEntityManagerCreator.createSharedEntityManager(factory);
        jdbcTemplate = new JdbcTemplate(source);
        switch (arguments[0]) {
            case "pay":
                inTransaction(() -> new Main().pay(42));
                break;
            case "pay-after-refund":
                payAfterRefund(new JdbcTemplate(new DriverManagerDataSource(url, System.getenv("PGUSER"), "")));
                break;
            case "contend":
                contend(Integer.parseInt(arguments[1]), Integer.parseInt(arguments[2]));
                break;
            default:
                throw new IllegalArgumentException(arguments[0]);
        }
    }

    /** Does what the proxy for @Transactional would do, without an application context. */
    private static void inTransaction(Runnable work) {
        new TransactionTemplate(transactions).execute(status -> {
            work.run();
            return null;
        });
    }

    /** Lets all writers change one order concurrently, and then continues with the next order. */
    private static void contend(int writers, int orders) throws Exception {
        ExecutorService threads = Executors.newFixedThreadPool(writers);
        try {
            for (long order = 1; order <= orders; order++) {
                List<Callable<Object>> changes = new ArrayList<>();
                for (int writer = 0; writer < writers; writer++) {
                    long orderId = order;
                    String status = String.valueOf(writer);
                    changes.add(Executors.callable(() -> inTransaction(() -> new Main().setStatus(orderId, status))));
                }
                for (Future<Object> change : threads.invokeAll(changes)) {
                    change.get();
                }
            }
        } finally {
            threads.shutdown();
        }
    }

    /** Loads the paid order 42, lets another connection refund it, and pays it again. */
    private static void payAfterRefund(JdbcTemplate other) {
        other.update("UPDATE orders SET status = 'paid' WHERE id = 42");
        inTransaction(() -> {
            entityManager.find(Order.class, 42L);
            other.update("UPDATE orders SET status = 'refunded' WHERE id = 42");
            new Main().pay(42);
        });
    }
}
