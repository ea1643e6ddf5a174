package engines;

/** This process's member of the group. */
interface Member {
    /**
     * Replicates the caller's command. It does not block, and later calls
     * {@code succeed} or {@code fail} of the caller, from any thread.
     */
    void call(Load.Caller caller);

    /** Returns the bytes that this member has counted so far. */
    long count();

    boolean isLeader();

    long term();

    /** Asks for node 1 to become the leader. */
    void yieldToFirst();
}
