package engines;

import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.ClusteredMediaDriver;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.ElectionState;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.cluster.service.ClusteredService;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.Header;
import java.io.File;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.agrona.DirectBuffer;
import org.agrona.ErrorHandler;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.NoOpLock;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.YieldingIdleStrategy;

/**
 * A node of Aeron Cluster: media driver, archive, consensus module and service in one process, with
 * one polling thread each. Such a thread yields when it finds no work.
 */
public final class AeronNode implements Member, ClusteredService {
    private static final ErrorHandler ERRORS = error -> System.err.println("aeron: " + error);

    // The ports of a node.
    private static final int INGRESS = 0, CONSENSUS = 1, LOG = 2, CATCH_UP = 3, ARCHIVE = 4;
    private static final int ARCHIVE_RESPONSE = 5, ARCHIVE_COPY = 6, LOG_COPY = 7;

    private final Program program;
    private final Supplier<IdleStrategy> idling = YieldingIdleStrategy::new;
    private final String driverDir = System.getProperty("aeron.dir");
    private final ConsensusModule.Context consensus;
    private final AtomicLong count = new AtomicLong();
    private final UnsafeBuffer response = new UnsafeBuffer(new byte[Long.BYTES]);
    private Cluster cluster;
    private Client client;
    private volatile boolean isLeader;

    public static void main(String[] args) throws Exception {
        Program program = new Program(args);
        program.serve(new AeronNode(program));
    }

    private AeronNode(Program program) {
        this.program = program;
        int sync = 1; // 1 is fdatasync; Aeron's default is 0.
        int mtu = 65_504;
        int batch = 1024;
        // Without `interface`, a sending socket would bind all interfaces.
        String udp = "aeron:udp?interface=127.0.0.1";

        MediaDriver.Context driver = new MediaDriver.Context()
                .aeronDirectoryName(driverDir)
                .dirDeleteOnStart(true)
                .threadingMode(ThreadingMode.SHARED)
                .sharedIdleStrategy(idling.get())
                .termBufferSparseFile(false)
                .publicationTermBufferLength(1 << 20)
                .ipcTermBufferLength(4 << 20)
                .socketRcvbufLength(2 << 20)
                .socketSndbufLength(2 << 20)
                .initialWindowLength(2 << 20)
                .errorHandler(ERRORS);

        Archive.Context archive = new Archive.Context()
                .archiveDir(program.dir.resolve("archive").toFile())
                .threadingMode(ArchiveThreadingMode.SHARED)
                .idleStrategySupplier(idling)
                .fileSyncLevel(sync)
                .catalogFileSyncLevel(sync)
                .fileIoMaxLength(2 << 20)
                .recordingEventsEnabled(false)
                .controlChannel(channel(ARCHIVE))
                .replicationChannel(channel(ARCHIVE_COPY))
                .localControlChannel("aeron:ipc?term-length=64k")
                .archiveClientContext(new AeronArchive.Context().controlResponseChannel(channel(ARCHIVE_RESPONSE)));

        AeronArchive.Context localArchive = new AeronArchive.Context()
                .aeronDirectoryName(driverDir)
                .lock(NoOpLock.INSTANCE)
                .controlRequestChannel(archive.localControlChannel())
                .controlRequestStreamId(archive.localControlStreamId())
                .controlResponseChannel(archive.localControlChannel());

        File clusterDir = program.dir.resolve("cluster").toFile();
        consensus = new ConsensusModule.Context()
                .clusterDir(clusterDir)
                .clusterMemberId(program.id - 1)
                .clusterMembers(IntStream.of(1, 2, 3).mapToObj(this::member).collect(Collectors.joining("|")))
                .appointedLeaderId(0) // There is no transfer of the leadership.
                .leaderHeartbeatIntervalNs(TimeUnit.MILLISECONDS.toNanos(Program.HEARTBEAT_MS))
                .leaderHeartbeatTimeoutNs(TimeUnit.MILLISECONDS.toNanos(Program.ELECTION_MS))
                .sessionTimeoutNs(TimeUnit.HOURS.toNanos(1))
                .fileSyncLevel(sync)
                .ingressChannel(udp + "|term-length=64k")
                .isIpcIngressAllowed(true)
                .ingressFragmentLimit(batch)
                .logChannel(udp + "|term-length=8m|mtu=" + mtu)
                .logFragmentLimit(batch)
                .consensusChannel(udp + "|term-length=64k")
                .followerCatchupChannel(udp)
                .leaderArchiveControlChannel(udp + "|term-length=64k")
                .replicationChannel(channel(LOG_COPY))
                .archiveContext(localArchive.clone())
                .idleStrategySupplier(idling)
                .errorHandler(ERRORS);

        ClusteredMediaDriver.launch(driver, archive, consensus);
        ClusteredServiceContainer.launch(new ClusteredServiceContainer.Context()
                .aeronDirectoryName(driverDir)
                .clusterDir(clusterDir)
                .clusteredService(this)
                .logFragmentLimit(batch)
                .archiveContext(localArchive.clone())
                .idleStrategySupplier(idling)
                .errorHandler(ERRORS));
    }

    private String endpoint(int id, int port) {
        return program.host(id) + ":" + program.port(id, port);
    }

    private String channel(int port) {
        return "aeron:udp?endpoint=" + endpoint(program.id, port);
    }

    private String member(int id) {
        return IntStream.of(INGRESS, CONSENSUS, LOG, CATCH_UP, ARCHIVE)
                .mapToObj(port -> endpoint(id, port))
                .collect(Collectors.joining(",", (id - 1) + ",", ""));
    }

    @Override
    public void call(Load.Caller caller) {
        if (client == null) { // The first call comes from the main thread.
            client = new Client();
            client.start();
        }
        (Thread.currentThread() == client ? client.unsent : client.arrivals).add(caller);
    }

    /** One session over shared memory, for all callers. Responses come in the order of the commands. */
    private final class Client extends Thread {
        final Queue<Load.Caller> arrivals = new ConcurrentLinkedQueue<>();
        final Queue<Load.Caller> unsent = new ArrayDeque<>();
        private final Queue<Load.Caller> sent = new ArrayDeque<>();
        private final UnsafeBuffer command = new UnsafeBuffer(new byte[0]);
        private long expected;

        Client() {
            super("callers");
        }

        @Override
        public void run() {
            AeronCluster session = AeronCluster.connect(new AeronCluster.Context()
                    .aeronDirectoryName(driverDir)
                    .ingressChannel("aeron:ipc")
                    .egressChannel("aeron:ipc")
                    .messageTimeoutNs(TimeUnit.SECONDS.toNanos(20))
                    .egressListener((_, _, buffer, offset, _, _) -> receive(buffer.getLong(offset)))
                    .errorHandler(ERRORS));
            for (IdleStrategy idle = idling.get(); ; ) {
                int work = 0;
                for (int polled; (polled = session.pollEgress()) > 0; ) {
                    work += polled;
                }
                for (Load.Caller caller; (caller = arrivals.poll()) != null; ) {
                    unsent.add(caller);
                }
                for (; !unsent.isEmpty() && offer(session, unsent.element()); work++) {
                    sent.add(unsent.remove());
                }
                idle.idle(work);
            }
        }

        private boolean offer(AeronCluster session, Load.Caller caller) {
            command.wrap(caller.command);
            return isAccepted(session.offer(command, 0, caller.command.length));
        }

        private void receive(long counted) {
            Load.Caller caller = sent.remove();
            expected += caller.command.length;
            if (counted != expected) {
                Program.die(new IllegalStateException("counted " + counted + ", expected " + expected));
            }
            caller.succeed();
        }
    }

    /** Returns false if the offer must be repeated. */
    private static boolean isAccepted(long result) {
        if (result < 0 && result != Publication.BACK_PRESSURED && result != Publication.ADMIN_ACTION) {
            Program.die(new IllegalStateException("the session has ended: " + result));
        }
        return result > 0;
    }

    @Override
    public void onSessionMessage(
            ClientSession session, long time, DirectBuffer buffer, int offset, int length, Header header) {
        response.putLong(0, count.addAndGet(length));
        // A follower's offer succeeds, and sends nothing.
        while (!isAccepted(session.offer(response, 0, Long.BYTES))) {
            cluster.idleStrategy().idle();
        }
    }

    @Override
    public void onStart(Cluster cluster, Image snapshot) {
        this.cluster = cluster;
    }

    @Override
    public void onRoleChange(Cluster.Role role) {
        isLeader = role == Cluster.Role.LEADER;
    }

    @Override
    public long count() {
        return count.get();
    }

    @Override
    public boolean isLeader() {
        return isLeader && ElectionState.get(consensus.electionStateCounter()) == ElectionState.CLOSED;
    }

    @Override
    public long term() {
        return consensus.leadershipTermIdCounter().get() + 1; // It is -1 before the first term.
    }

    @Override
    public void yieldToFirst() {}

    @Override
    public void onSessionOpen(ClientSession session, long time) {}

    @Override
    public void onSessionClose(ClientSession session, long time, CloseReason reason) {}

    @Override
    public void onTimerEvent(long correlationId, long time) {}

    @Override
    public void onTakeSnapshot(ExclusivePublication snapshot) {}

    @Override
    public void onTerminate(Cluster cluster) {}
}
