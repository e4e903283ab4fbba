import java.nio.charset.StandardCharsets;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException;

/**
 * Issues invoice numbers while it holds a LeaderLatch, and records each number for the checker.
 *
 * <p>The argument selects the write: {@code unfenced} trusts the latch, and {@code fenced} requires that the leader's
 * znode still exists.
 */
public final class Leader {
    private static final String PATH = "/invoice";
    private static final int SESSION_TIMEOUT_MS = 4000;
    private static final int RETRY_MS = 200;
    private static final int RENDER_MS = 300;

    public static void main(String[] args) throws Exception {
        boolean isFenced = switch (args[0]) {
            case "fenced" -> true;
            case "unfenced" -> false;
            default -> throw new IllegalArgumentException("use `fenced` or `unfenced`");
        };
        CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(System.getenv("SIM_SERVERS"))
                .sessionTimeoutMs(SESSION_TIMEOUT_MS)
                .connectionTimeoutMs(SESSION_TIMEOUT_MS)
                .retryPolicy(new RetryForever(RETRY_MS))
                .build();
        client.start();
        try {
            client.create().forPath(PATH, encode(0));
        } catch (KeeperException.NodeExistsException expected) {
            // Another copy was first.
        }
        LeaderLatch latch = new LeaderLatch(client, "/latch");
        latch.start();
        while (true) {
            latch.await();
            record("invoke", "null");
            try {
                int number = isFenced ? issueFenced(client, latch) : issueUnfenced(client);
                record("ok", Integer.toString(number));
            } catch (KeeperException error) {
                // The outcome is unknown, so the checker allows one increment or none.
                record("info", "null");
                Thread.sleep(RETRY_MS);
            }
        }
    }

    private static int issueUnfenced(CuratorFramework client) throws Exception {
        int number = render(client);
        // If the session has expired, Curator opens another, and the write succeeds under a new leader.
        client.setData().forPath(PATH, encode(number));
        return number;
    }

    private static int issueFenced(CuratorFramework client, LeaderLatch latch) throws Exception {
        // Unlike getOurPath(), this never names the znode with which the latch has queued up again.
        String fence = latch.getLastPathIsLeader();
        int number = render(client);
        client.transaction().forOperations(
                client.transactionOp().check().forPath(fence),
                client.transactionOp().setData().forPath(PATH, encode(number)));
        return number;
    }

    private static int render(CuratorFramework client) throws Exception {
        int number = Integer.parseInt(new String(client.getData().forPath(PATH), StandardCharsets.UTF_8)) + 1;
        Thread.sleep(RENDER_MS);
        return number;
    }

    private static byte[] encode(int number) {
        return Integer.toString(number).getBytes(StandardCharsets.UTF_8);
    }

    private static void record(String type, String value) {
        System.out.println("{\"type\": \"" + type + "\", \"f\": \"increment\", \"value\": " + value + "}");
    }
}
