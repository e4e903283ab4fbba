import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * Writes with one session until a byte arrives on standard input. Fails unless the session, its watch, its
 * ephemeral node and all acknowledged writes have survived. Arguments: connect string, session timeout in ms.
 */
public class Writer {
    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = new ZooKeeper(arguments[0], Integer.parseInt(arguments[1]), event -> {});
        client.create("/java", null, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
        CountDownLatch created = new CountDownLatch(1);
        client.exists("/watched", event -> {
            if (event.getPath() != null) {
                created.countDown();
            }
        });
        System.out.println("ready");
        List<String> acknowledged = new ArrayList<>();
        boolean isConnected = true;
        while (System.in.available() == 0 || !isConnected) {
            try {
                String path = client.create("/log/j", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL);
                acknowledged.add(path.substring("/log/".length()));
                isConnected = true;
            } catch (KeeperException.ConnectionLossException retried) {
                isConnected = false;
            }
            Thread.sleep(20);
        }
        client.create("/watched", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        created.await();
        // A lost write would also show as a sequence number that was handed out twice.
        boolean isComplete = new HashSet<>(client.getChildren("/log", false)).containsAll(acknowledged)
                && new HashSet<>(acknowledged).size() == acknowledged.size();
        boolean isOwner = client.exists("/java", false).getEphemeralOwner() == client.getSessionId();
        System.out.println(acknowledged.size() + " writes, complete: " + isComplete + ", owner: " + isOwner);
        System.exit(isComplete && isOwner ? 0 : 1);
    }
}
