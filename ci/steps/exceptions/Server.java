import java.io.IOException;
import java.net.Socket;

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
            default -> throw new IllegalStateException("bad state");
        }
    }
}
