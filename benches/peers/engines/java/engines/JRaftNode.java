package engines;

import com.alipay.sofa.jraft.Closure;
import com.alipay.sofa.jraft.Iterator;
import com.alipay.sofa.jraft.JRaftUtils;
import com.alipay.sofa.jraft.Node;
import com.alipay.sofa.jraft.RaftGroupService;
import com.alipay.sofa.jraft.Status;
import com.alipay.sofa.jraft.conf.Configuration;
import com.alipay.sofa.jraft.core.StateMachineAdapter;
import com.alipay.sofa.jraft.entity.LeaderChangeContext;
import com.alipay.sofa.jraft.entity.PeerId;
import com.alipay.sofa.jraft.entity.Task;
import com.alipay.sofa.jraft.option.NodeOptions;
import com.alipay.sofa.jraft.option.RaftOptions;
import com.alipay.sofa.jraft.rpc.RaftRpcServerFactory;
import com.alipay.sofa.jraft.rpc.RpcServer;
import com.alipay.sofa.jraft.rpc.impl.BoltRpcServer;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;

/** A node of SOFAJRaft, with its RocksDB log and Bolt transport. */
public final class JRaftNode extends StateMachineAdapter implements Member {
    private final AtomicLong count = new AtomicLong();
    private final PeerId first;
    private final Node node;
    private volatile long term;
    private volatile boolean isLeader;

    public static void main(String[] args) throws Exception {
        Program program = new Program(args);
        // Bolt would write its own logs to the home directory.
        System.setProperty("logging.path", program.dir.resolve("bolt").toString());
        program.serve(new JRaftNode(program));
    }

    private JRaftNode(Program program) {
        RaftOptions raft = new RaftOptions();
        raft.setSync(true);
        raft.setSyncMeta(true);
        raft.setElectionHeartbeatFactor(Program.ELECTION_MS / Program.HEARTBEAT_MS);
        enlargeBatches(raft);

        List<PeerId> peers = List.of(peer(program, 1), peer(program, 2), peer(program, 3));
        NodeOptions options = new NodeOptions();
        options.setRaftOptions(raft);
        options.setElectionTimeoutMs(Program.ELECTION_MS);
        options.setInitialConf(new Configuration(peers));
        options.setLogUri(program.dir.resolve("log").toString());
        options.setRaftMetaUri(program.dir.resolve("meta").toString());
        options.setFsm(this);

        // JRaft's own factory would listen on all interfaces.
        PeerId self = peers.get(program.id - 1);
        RpcServer server = new BoltRpcServer(
                new com.alipay.remoting.rpc.RpcServer(self.getIp(), self.getPort(), true));
        RaftRpcServerFactory.addRaftRequestProcessors(
                server,
                JRaftUtils.createExecutor("raft-rpc-", options.getRaftRpcThreadPoolSize()),
                JRaftUtils.createExecutor("cli-rpc-", options.getCliRpcThreadPoolSize()));
        first = peers.get(0);
        node = new RaftGroupService("counter", self, options, server).start();
    }

    /** Lets 1,024 commands of 1 KiB pass each stage as one batch. */
    private static void enlargeBatches(RaftOptions raft) {
        raft.setApplyBatch(1024);
        raft.setMaxAppendBufferSize(2 << 20);
        raft.setMaxBodySize(2 << 20);
        raft.setOpenStatistics(false);
        System.setProperty("bolt.channel_write_buf_low_water_mark", Integer.toString(4 << 20));
        System.setProperty("bolt.channel_write_buf_high_water_mark", Integer.toString(8 << 20));
    }

    private static PeerId peer(Program program, int id) {
        return new PeerId(program.host(id), program.port(id, 0));
    }

    @Override
    public void call(Load.Caller caller) {
        node.apply(new Task(ByteBuffer.wrap(caller.command), status -> end(caller, status)));
    }

    private static void end(Load.Caller caller, Status status) {
        if (status.isOk()) {
            caller.succeed();
        } else {
            caller.fail(status);
        }
    }

    @Override
    public void onApply(Iterator entries) {
        for (; entries.hasNext(); entries.next()) {
            count.addAndGet(entries.getData().remaining());
            Closure done = entries.done();
            if (done != null) {
                done.run(Status.OK());
            }
        }
    }

    @Override
    public void onLeaderStart(long term) {
        this.term = term;
        isLeader = true;
    }

    @Override
    public void onLeaderStop(Status status) {
        isLeader = false;
    }

    @Override
    public void onStartFollowing(LeaderChangeContext context) {
        term = context.getTerm();
    }

    @Override
    public long count() {
        return count.get();
    }

    @Override
    public boolean isLeader() {
        return isLeader;
    }

    @Override
    public long term() {
        return term;
    }

    @Override
    public void yieldToFirst() {
        node.transferLeadershipTo(first); // The driver asks again.
    }
}
