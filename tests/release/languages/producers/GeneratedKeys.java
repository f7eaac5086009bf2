import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/** Prints a job's id, read by column name, and checks that RETURN_GENERATED_KEYS is denied. */
final class GeneratedKeys {
    public static void main(String[] arguments) throws SQLException {
        String url = "jdbc:postgresql://" + System.getenv("PGHOST") + ":" + System.getenv("PGPORT") + "/"
            + System.getenv("PGDATABASE");
        String sql = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', 'orders:42', '{}')";
        try (Connection connection = DriverManager.getConnection(url, System.getenv("PGUSER"), "")) {
            connection.setAutoCommit(false);
            connection.createStatement().executeUpdate("UPDATE orders SET status = 'paid' WHERE id = 42");
            PreparedStatement named = connection.prepareStatement(sql, new String[] {"id"});
            named.executeUpdate();
            ResultSet keys = named.getGeneratedKeys();
            keys.next();
            System.out.println(keys.getLong(1));
            connection.commit();
            try {
                connection.prepareStatement(sql, Statement.RETURN_GENERATED_KEYS).executeUpdate();
                throw new IllegalStateException("RETURN_GENERATED_KEYS succeeded");
            } catch (SQLException denied) {
                if (!denied.getMessage().contains("permission denied")) {
                    throw denied;
                }
            }
        }
    }
}
