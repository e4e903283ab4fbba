import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.framework.recipes.nodes.PersistentTtlNode;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.CreateMode;

/**
 * Curator's recipes, used by several clients concurrently. Arguments: servers, the minimum number of rounds. The
 * clients continue until standard input is closed. After each round in which all its recipes succeeded, a client prints
 * "round CLIENT SESSION". With -DfixedServers=true, the clients ignore the addresses in /zookeeper/config.
 */
public class Recipes {
    static final int CLIENTS = 4;
    static volatile boolean isInputClosed;

    public static void main(String[] arguments) throws Exception {
        int rounds = Integer.parseInt(arguments[1]);
        List<CuratorFramework> clients = new ArrayList<>();
        for (int i = 0; i < CLIENTS; i++) {
            CuratorFramework client =
                    CuratorFrameworkFactory.builder()
                            .connectString(arguments[0])
                            .sessionTimeoutMs(15000)
                            .connectionTimeoutMs(10000)
                            .retryPolicy(new ExponentialBackoffRetry(50, 12, 2000))
                            .ensembleTracker(!Boolean.getBoolean("fixedServers"))
                            .build();
            client.start();
            clients.add(client);
        }
        CuratorCache cache = CuratorCache.build(clients.get(0), "/cached");
        cache.start();
        AtomicInteger inside = new AtomicInteger();
        AtomicInteger writing = new AtomicInteger();
        AtomicInteger permits = new AtomicInteger();
        AtomicInteger leading = new AtomicInteger();
        String[] lastWritten = new String[CLIENTS];
        ExecutorService threads = Executors.newFixedThreadPool(CLIENTS);
        List<Future<Integer>> all = new ArrayList<>();
        for (CuratorFramework client : clients) {
            int me = clients.indexOf(client);
            Callable<Integer> work =
                    () -> {
                        InterProcessMutex mutex = new InterProcessMutex(client, "/mutex");
                        InterProcessReadWriteLock lock =
                                new InterProcessReadWriteLock(client, "/readwrite");
                        InterProcessSemaphoreV2 semaphore =
                                new InterProcessSemaphoreV2(client, "/semaphore", 2);
                        DistributedAtomicLong total =
                                new DistributedAtomicLong(
                                        client, "/total", new ExponentialBackoffRetry(10, 15, 500));
                        PersistentNode here =
                                new PersistentNode(
                                        client, CreateMode.EPHEMERAL, false, "/here/" + me, new byte[0]);
                        here.start();
                        int added = 0;
                        for (int round = 0; round < rounds || !isInputClosed; round++) {
                            mutex.acquire();
                            check(inside.incrementAndGet() == 1, "two clients hold the mutex");
                            inside.decrementAndGet();
                            mutex.release();
                            lock.writeLock().acquire();
                            check(writing.incrementAndGet() == 1, "two clients hold the write lock");
                            writing.decrementAndGet();
                            lock.writeLock().release();
                            Lease lease = semaphore.acquire();
                            check(permits.incrementAndGet() <= 2, "three clients hold the semaphore");
                            permits.decrementAndGet();
                            semaphore.returnLease(lease);
                            boolean isIncremented = total.increment().succeeded();
                            lastWritten[me] = String.valueOf(round);
                            client.create()
                                    .orSetData()
                                    .creatingParentContainersIfNeeded()
                                    .forPath("/cached/" + me, lastWritten[me].getBytes());
                            if (isIncremented) {
                                added++;
                                long session = client.getZookeeperClient().getZooKeeper().getSessionId();
                                System.out.println("round " + me + " " + Long.toHexString(session));
                            }
                        }
                        LeaderLatch latch = new LeaderLatch(client, "/latch");
                        latch.start();
                        latch.await();
                        check(leading.incrementAndGet() == 1, "two lead");
                        leading.decrementAndGet();
                        latch.close();
                        here.close();
                        return added;
                    };
            all.add(threads.submit(() -> endAllOnFailure(work)));
        }
        System.in.readAllBytes();
        isInputClosed = true;
        int added = 0;
        for (Future<Integer> one : all) {
            added += one.get();
        }
        threads.shutdown();
        CuratorFramework client = clients.get(0);
        DistributedAtomicLong total =
                new DistributedAtomicLong(client, "/total", new ExponentialBackoffRetry(10, 15, 500));
        // A write makes this client's server catch up. Curator's sync does not wait.
        client.create().orSetData().forPath("/caught-up");
        long counted = total.get().postValue();
        // If the response to an increment is lost, Curator may retry it.
        check(counted >= added, counted + " of " + added);
        for (int me = 0; me < CLIENTS; me++) {
            String path = "/cached/" + me;
            for (int tries = 0; !lastWritten[me].equals(seen(cache, path)); tries++) {
                check(tries < 300, path + " is cached as " + seen(cache, path));
                TimeUnit.MILLISECONDS.sleep(100);
            }
        }
        PersistentTtlNode brief = new PersistentTtlNode(client, "/brief", 5000, new byte[0]);
        brief.start();
        check(brief.waitForInitialCreate(30, TimeUnit.SECONDS), "the TTL node was not created");
        brief.close();
        cache.close();
        clients.forEach(CuratorFramework::close);
        System.out.println("counted " + counted);
    }

    /** Halts the JVM if the work fails, because the other clients would wait for the failed client's locks. */
    static Integer endAllOnFailure(Callable<Integer> work) {
        try {
            return work.call();
        } catch (Throwable failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
            return 0;
        }
    }

    static String seen(CuratorCache cache, String path) {
        return cache.get(path).map(found -> new String(found.getData())).orElse(null);
    }

    static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }
}
