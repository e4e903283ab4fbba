import java.io.IOException;
import java.net.Socket;
import java.util.concurrent.locks.LockSupport;

/** Ends in the way that the argument names. */
public class Server {
    public static void main(String[] arguments) throws IOException {
        switch (arguments[0]) {
            case "assertion", "refused" -> {
                try {
                    new Socket("s2", 1).close();
                } finally {
                    assert arguments[0].equals("refused");
                }
            }
            case "handled" -> {
                new IllegalStateException("bad state").printStackTrace();
                System.exit(1);
            }
            case "thread" -> new Thread(() -> Integer.parseInt("x")).start();
            case "hook" -> {
                Runtime.getRuntime().addShutdownHook(new Thread(() -> LockSupport.parkNanos(2_000_000_000L)));
                throw new AssertionError();
            }
            default -> throw new IllegalStateException("bad state");
        }
    }
}
