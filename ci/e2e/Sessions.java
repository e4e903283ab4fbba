import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.HostProvider;

/**
 * Reports how a fault affects idle and writing sessions. Arguments: connect string, groups.
 *
 * <p>For each group, server and session timeout, it opens two idle sessions and one that writes ten times a second.
 * It then prints "ready". When standard input is closed, it prints one JSON object for each session.
 */
public class Sessions {
    static final int[] TIMEOUTS_SECONDS = {10, 30};
    /** The ping interval of the shortest session. */
    static final int PING_MILLIS = 3333;

    public static void main(String[] arguments) throws Exception {
        List<InetSocketAddress> servers = new ConnectStringParser(arguments[0]).getServerAddresses();
        int perGroup = 3, rounds = perGroup * Integer.parseInt(arguments[1]);
        List<Session> sessions = new ArrayList<>();
        for (int round = 0; round < rounds; round++) {
            for (int first = 0; first < servers.size(); first++) {
                for (int timeout : TIMEOUTS_SECONDS) {
                    sessions.add(new Session(new Rotation(servers, first), timeout, round % perGroup == 0));
                }
            }
            // The fault must find the idle sessions at different points of their ping interval.
            Thread.sleep(PING_MILLIS / rounds);
        }
        for (Session session : sessions) {
            session.start();
        }
        System.out.println("ready");
        System.in.readAllBytes();
        sessions.forEach(Session::report);
        System.exit(0);
    }

    static long nowMillis() {
        return System.nanoTime() / 1_000_000;
    }

    static class Session implements Watcher {
        final CountDownLatch connected = new CountDownLatch(1);
        final ZooKeeper client;
        final int timeoutSeconds;
        final boolean isWriter;
        volatile boolean wasDisconnected, isExpired;
        volatile long lastWriteMillis, longestStallMillis;

        Session(HostProvider servers, int timeoutSeconds, boolean isWriter) throws Exception {
            this.timeoutSeconds = timeoutSeconds;
            this.isWriter = isWriter;
            // The host provider overrides the connect string.
            client = new ZooKeeper("localhost", timeoutSeconds * 1000, this, false, servers);
        }

        public void process(WatchedEvent event) {
            connected.countDown();
            wasDisconnected |= event.getState() != Event.KeeperState.SyncConnected;
            isExpired |= event.getState() == Event.KeeperState.Expired;
        }

        void start() throws InterruptedException {
            connected.await();
            lastWriteMillis = nowMillis();
            if (isWriter) {
                new Thread(this::write).start();
            }
        }

        void write() {
            try {
                while (!isExpired) {
                    try {
                        client.setData("/", new byte[100], -1);
                        longestStallMillis = measureStallMillis();
                        lastWriteMillis = nowMillis();
                    } catch (KeeperException retried) {
                        // The stall lasts until a write succeeds.
                    }
                    Thread.sleep(100);
                }
            } catch (InterruptedException unexpected) {
                throw new AssertionError(unexpected);
            }
        }

        /** Returns the longest time without a successful write, including the current one. */
        long measureStallMillis() {
            return isWriter ? Math.max(longestStallMillis, nowMillis() - lastWriteMillis) : 0;
        }

        void report() {
            System.out.printf(
                    "{\"timeout\": %d, \"disconnected\": %b, \"expired\": %b, \"stall_ms\": %d}%n",
                    timeoutSeconds, wasDisconnected, isExpired, measureStallMillis());
        }
    }

    /** Tries the servers in turn like the default host provider, but starts with a given server. */
    static class Rotation implements HostProvider {
        final List<InetSocketAddress> servers;
        int next, attempts;

        Rotation(List<InetSocketAddress> servers, int first) {
            this.servers = servers;
            next = first;
        }

        public int size() {
            return servers.size();
        }

        public InetSocketAddress next(long pauseMillis) {
            if (++attempts > size()) {
                attempts = 1;
                try {
                    Thread.sleep(pauseMillis);
                } catch (InterruptedException interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
            InetSocketAddress unresolved = servers.get(next++ % size());
            return new InetSocketAddress(unresolved.getHostString(), unresolved.getPort());
        }

        public void onConnected() {
            attempts = 1;
        }

        public boolean updateServerList(Collection<InetSocketAddress> addresses, InetSocketAddress current) {
            return false;
        }
    }
}
