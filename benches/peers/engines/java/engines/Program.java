package engines;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.management.CompilationMXBean;
import java.lang.management.ManagementFactory;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;

/**
 * The part of a node program that is the same for every library: its arguments, and the answers to
 * the driver. ../../load is the same in Rust, and describes both.
 */
final class Program {
    static final int ELECTION_MS = 1000;
    static final int HEARTBEAT_MS = 100;

    /** The driver gives out fewer ports than this, so the further ports of a node are free. */
    private static final int PORT_STEP = 1024;

    private static final CompilationMXBean COMPILER = ManagementFactory.getCompilationMXBean();

    final String variant;
    final int id;
    final Path dir;

    private final String[] hosts = new String[3];
    private final int[] ports = new int[3];
    private final PrintStream answers = System.out;
    private final BlockingQueue<String> commands = new LinkedBlockingQueue<>();

    /** From now on the process ends when its standard input closes, or when any thread fails. */
    Program(String[] args) {
        if (args.length != 7 || !args[2].equals("1")) {
            throw new IllegalArgumentException("expected VARIANT ID 1 DIR ADDRESS ADDRESS ADDRESS");
        }
        variant = args[0];
        id = Integer.parseInt(args[1]);
        dir = Path.of(args[3]);
        for (int i = 0; i < 3; i++) {
            String[] address = args[4 + i].split(":");
            hosts[i] = address[0];
            ports[i] = Integer.parseInt(address[1]);
        }
        System.setOut(System.err); // Nothing that a library prints may reach the driver.
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> die(error));
        new Thread(this::readCommands, "commands").start();
    }

    static void die(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    String host(int id) {
        return hosts[id - 1];
    }

    /** Returns a port of a node. Only Aeron needs more than the first. */
    int port(int id, int which) {
        return ports[id - 1] + which * PORT_STEP;
    }

    private void readCommands() {
        try (BufferedReader lines = new BufferedReader(new InputStreamReader(System.in))) {
            lines.lines().forEach(commands::add);
        } catch (IOException error) {
            die(error);
        }
        Runtime.getRuntime().halt(0);
    }

    void serve(Member member) throws InterruptedException {
        while (true) {
            String[] words = commands.take().split(" ");
            switch (words[0]) {
                case "status" -> answer(member.isLeader() ? 1 : 0, member.term(), member.count());
                case "yield" -> {
                    if (member.isLeader()) {
                        member.yieldToFirst();
                    }
                    answer(0);
                }
                case "compiled" -> answer(COMPILER.getTotalCompilationTime());
                case "load" -> {
                    int[] n = Arrays.stream(words).skip(1).mapToInt(Integer::parseInt).toArray();
                    load(member, n[0], n[1], n[2], n[3]);
                }
                default -> throw new IllegalArgumentException("unknown command " + words[0]);
            }
        }
    }

    private void load(Member member, int bytes, int callers, int warmMs, int measureMs)
            throws InterruptedException {
        Load load = new Load(member, bytes, callers);
        Thread.sleep(warmMs);
        long start = System.nanoTime();
        load.isMeasuring = true;
        answer(0);
        Thread.sleep(measureMs);
        load.isMeasuring = false;
        long nanos = System.nanoTime() - start;
        answer(load.calls(), load.failedWhileMeasuring.get(), nanos);
        load.finish();
        answer(load.percentileNanos(50), load.percentileNanos(99), load.succeeded.get(), load.failed.get());
    }

    private void answer(long... numbers) {
        answers.println(Arrays.stream(numbers).mapToObj(Long::toString).collect(Collectors.joining(" ")));
        answers.flush();
    }
}
