package idem;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.commons.logging.LogFactory;

/** Stands before the {@link TestDatabase}, and can leave connections silent, as a proxy does after a failover. */
final class SilentProxy implements AutoCloseable {
    private interface Job {
        void run() throws IOException;
    }

    private record Link(Socket client, Socket server) { }

    private final ServerSocket listener = new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
    private final List<Link> links = new CopyOnWriteArrayList<>();
    private final Set<Link> silenced = ConcurrentHashMap.newKeySet();
    private final Set<Link> muted = ConcurrentHashMap.newKeySet();

    SilentProxy() throws IOException {
        start(this::accept);
    }

    String url() {
        return "jdbc:postgresql://127.0.0.1:" + listener.getLocalPort() + "/" + TestDatabase.NAME;
    }

    /** The server's side of each connection ends. The client's stays open and hears nothing, while new ones work. */
    void silence() throws IOException {
        for (Link link : links) {
            silenced.add(link);
            link.server().close();
        }
    }

    /** The server's side stays open too, but its answers no longer arrive. */
    void dropAnswers() {
        muted.addAll(links);
    }

    @Override
    public void close() throws IOException {
        listener.close();
        for (Link link : links) {
            link.client().close();
            link.server().close();
        }
    }

    private void accept() throws IOException {
        while (!listener.isClosed()) {
            var link = new Link(listener.accept(), new Socket(TestDatabase.host(), TestDatabase.port()));
            links.add(link);
            start(() -> forward(link, link.client(), link.server()));
            start(() -> forward(link, link.server(), link.client()));
        }
    }

    private void forward(Link link, Socket from, Socket to) throws IOException {
        try {
            to.setTcpNoDelay(true);
            byte[] data = new byte[65_536];
            for (int length = from.getInputStream().read(data); length >= 0;
                    length = from.getInputStream().read(data)) {
                if (from.equals(link.client()) || !muted.contains(link)) {
                    to.getOutputStream().write(data, 0, length);
                }
            }
        } finally {
            if (!silenced.contains(link)) {
                to.close();
            }
        }
    }

    private static void start(Job job) {
        var thread = new Thread(() -> {
            try {
                job.run();
            } catch (IOException closed) {
                LogFactory.getLog(SilentProxy.class).debug("a socket was closed", closed);
            }
        });
        thread.setDaemon(true);
        thread.start();
    }
}
