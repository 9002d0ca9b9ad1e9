import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

/** The filter in Flink SQL, exactly once, in one JVM. Arguments: brokers, topic, target, parallelism. */
public class Filter {
    public static void main(String[] words) throws Exception {
        TableEnvironment tables = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        tables.getConfig()
            .set("parallelism.default", words[3])
            .set("pipeline.object-reuse", "true")
            .set("execution.checkpointing.interval", "1s")
            .set("restart-strategy.type", "none")
            .set("rest.bind-address", "127.0.0.1")
            .set("jobmanager.bind-host", "127.0.0.1")
            .set("taskmanager.bind-host", "127.0.0.1");
        String table = "CREATE TABLE %s (id BIGINT, amount DOUBLE, note STRING) WITH ('connector' = 'kafka', 'value.format' = 'json', "
            + "'properties.bootstrap.servers' = '" + words[0] + "', 'topic' = '%s', %s)";
        tables.executeSql(table.formatted("orders", words[1], "'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset'"));
        tables.executeSql(table.formatted("paid", words[2], "'key.format' = 'raw', 'key.fields' = 'id', "
            + "'sink.delivery-guarantee' = 'exactly-once', 'sink.transactional-id-prefix' = '" + words[2] + "', "
            + "'properties.transaction.timeout.ms' = '300000', 'properties.batch.size' = '1000000', 'properties.linger.ms' = '50'"));
        tables.executeSql("INSERT INTO paid SELECT * FROM orders WHERE amount > 0").await();
        System.exit(0);
    }
}
