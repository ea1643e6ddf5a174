package engines;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;

/** Callers in a closed loop, which write so many bytes. */
final class Load {
    private static final long PAUSE_MIN_MS = 10, PAUSE_MAX_MS = 640;

    final AtomicLong succeeded = new AtomicLong();
    final AtomicLong failed = new AtomicLong();
    final AtomicLong failedWhileMeasuring = new AtomicLong();
    volatile boolean isMeasuring;

    private final Member member;
    private final CountDownLatch running;
    /** Calls by their nanoseconds, in 64 steps for each power of two. */
    private final AtomicLongArray buckets = new AtomicLongArray(4096);
    private volatile boolean isOver;

    /** Starts the callers. */
    Load(Member member, int bytes, int callers) {
        this.member = member;
        running = new CountDownLatch(callers);
        for (int i = 0; i < callers; i++) {
            new Caller(noise(i, bytes)).next();
        }
    }

    /** Stops the callers, and waits for their last calls. */
    void finish() throws InterruptedException {
        isOver = true;
        if (!running.await(25, TimeUnit.SECONDS)) {
            throw new IllegalStateException(running.getCount() + " calls have got no answer");
        }
    }

    long calls() {
        long calls = 0;
        for (int i = 0; i < buckets.length(); i++) {
            calls += buckets.get(i);
        }
        return calls;
    }

    long percentileNanos(int percent) {
        long rank = (calls() * percent + 99) / 100, seen = 0;
        for (int i = 0; i < buckets.length(); i++) {
            seen += buckets.get(i);
            if (seen >= rank) {
                int shift = Math.max(i / 64 - 1, 0);
                return (long) (i - shift * 64) << shift;
            }
        }
        return 0;
    }

    /** One caller. It has no thread: the end of each call begins the next. */
    final class Caller {
        final byte[] command;
        private long start, calls, pauseMs = PAUSE_MIN_MS;

        private Caller(byte[] command) {
            this.command = command;
        }

        void succeed() {
            calls++;
            pauseMs = PAUSE_MIN_MS;
            if (isMeasuring) {
                long nanos = System.nanoTime() - start;
                int shift = Math.max(64 - Long.numberOfLeadingZeros(nanos) - 7, 0);
                buckets.incrementAndGet(shift * 64 + (int) (nanos >> shift));
            }
            next();
        }

        void fail(Object reason) {
            if (failed.getAndIncrement() == 0) {
                System.err.println("the first failed call: " + reason);
            }
            if (isMeasuring) {
                failedWhileMeasuring.incrementAndGet();
            }
            long pause = pauseMs;
            pauseMs = Math.min(2 * pause, PAUSE_MAX_MS);
            CompletableFuture.delayedExecutor(pause, TimeUnit.MILLISECONDS).execute(this::next);
        }

        private void next() {
            if (isOver) {
                succeeded.addAndGet(calls);
                running.countDown();
            } else {
                start = System.nanoTime();
                member.call(this);
            }
        }
    }

    /** Returns bytes that cannot be compressed. */
    private static byte[] noise(long state, int length) {
        byte[] bytes = new byte[length];
        for (int i = 0; i < length; i++) {
            state = state * 6364136223846793005L + 1442695040888963407L;
            bytes[i] = (byte) (state >>> 56);
        }
        return bytes;
    }
}
