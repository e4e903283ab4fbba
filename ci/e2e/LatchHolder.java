import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.AddWatchMode;

/**
 * Usage: LatchHolder HOST:PORT PATH EVENTS. Takes a leader latch, watches PATH recursively and prints "ready". Exits
 * with 0 after EVENTS notifications, or with 1 when it loses the latch.
 */
public class LatchHolder {
    public static void main(String[] args) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(args[0], new RetryOneTime(100));
        client.start();
        LeaderLatch latch = new LeaderLatch(client, "/latch");
        latch.addListener(new LeaderLatchListener() {
            public void isLeader() {}

            public void notLeader() {
                System.exit(1);
            }
        });
        latch.start();
        latch.await();
        CountDownLatch events = new CountDownLatch(Integer.parseInt(args[2]));
        client.getZookeeperClient().getZooKeeper().addWatch(args[1], event -> {
            if (event.getPath() != null) {
                events.countDown();
            }
        }, AddWatchMode.PERSISTENT_RECURSIVE);
        System.out.println("ready");
        events.await();
        System.exit(0);
    }
}
