//! Hashes and verifies passwords.
//!
//! A hash takes some milliseconds of CPU time and 19 MiB of memory by design, so only few are
//! computed at a time, on blocking threads. New hashes are Argon2id. The bcrypt hashes of users who
//! were imported from etcd remain valid.

use std::sync::LazyLock;

use parking_lot::Mutex;

use argon2::password_hash::Error;
use argon2::password_hash::phc::{Output, ParamsString, PasswordHash, Salt};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Status;

/// The maximum number of callers that wait for a hash. They wait for some seconds at most.
const WAITING_MAX: usize = 256;
/// The maximum cost of imported hashes: about a second for bcrypt, 64 MiB for Argon2.
const BCRYPT_COST_MAX: u32 = 14;
const ARGON2_BLOCKS_MAX: u32 = 64 << 10;
const ARGON2_PASSES_MAX: u32 = 16;

/// The maximum number of hashes that are computed at a time.
const HASHING_MAX: usize = 4;

/// At most half of the CPUs, so that logins never stop the node.
static HASHING: LazyLock<Semaphore> = LazyLock::new(|| {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((cpus / 2).clamp(1, HASHING_MAX))
});
static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);
/// The memory for the next hashes. If it were freed, the allocator could keep it for each thread.
static IDLE: Mutex<Vec<Vec<Block>>> = Mutex::new(Vec::new());

/// Returns the hash of a new password.
pub(super) async fn hash(password: String) -> Result<String, Status> {
    let hashed = run(move || {
        let mut hash = PasswordHash {
            algorithm: Algorithm::default().ident(),
            version: Some(Version::default().into()),
            params: ParamsString::try_from(Params::default())?,
            salt: Some(Salt::generate()),
            hash: None,
        };
        hash.hash = Some(argon2(&password, &hash)?);
        Ok(hash.to_string())
    });
    hashed.await?.map_err(|error: Error| Status::internal(error.to_string()))
}

/// Returns true if the password has this hash.
pub(super) async fn verify(password: String, hash: String) -> Result<bool, Status> {
    run(move || matches(&password, &hash)).await
}

/// Takes as long as [`verify`] with the hash that `decoy` chooses on the blocking thread.
pub(super) async fn verify_decoy(
    password: String,
    decoy: impl FnOnce() -> Option<String> + Send + 'static,
) -> Result<(), Status> {
    run(move || decoy().is_some_and(|hash| matches(&password, &hash))).await.map(drop)
}

fn matches(password: &str, hash: &str) -> bool {
    match PasswordHash::new(hash) {
        // This comparison takes the same time for all outputs.
        Ok(hash) => argon2(password, &hash).is_ok_and(|output| hash.hash == Some(output)),
        Err(_) => bcrypt::verify(password, hash).unwrap_or(false),
    }
}

/// Hashes a password with the parameters and the salt of `like`.
fn argon2(password: &str, like: &PasswordHash) -> Result<Output, Error> {
    let algorithm = Algorithm::try_from(like.algorithm.as_str())?;
    let version = like.version.map(Version::try_from).transpose()?.unwrap_or_default();
    let params = Params::try_from(like)?;
    let salt = like.salt.ok_or(Error::SaltInvalid)?;
    let mut output = [0; Output::MAX_LENGTH];
    let output = &mut output[..params.output_len().unwrap_or(Params::DEFAULT_OUTPUT_LEN)];

    let idle = || IDLE.lock();
    let mut memory = idle().pop().unwrap_or_default();
    memory.resize(params.block_count().max(memory.len()), Block::new());
    let hasher = Argon2::new(algorithm, version, params);
    let hashed =
        hasher.hash_password_into_with_memory(password.as_bytes(), &salt, output, &mut memory);
    idle().push(memory);
    hashed?;
    Ok(Output::new(output)?)
}

/// Returns true if the text is a hash that can be verified in reasonable time.
pub(super) fn is_hash(text: &str) -> bool {
    if let Ok(parts) = text.parse::<bcrypt::HashParts>() {
        return parts.get_cost() <= BCRYPT_COST_MAX;
    }
    let params = PasswordHash::new(text).ok().and_then(|hash| Params::try_from(&hash).ok());
    params.is_some_and(|params| {
        params.m_cost() <= ARGON2_BLOCKS_MAX && params.t_cost() <= ARGON2_PASSES_MAX
    })
}

async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    let busy = |_| Status::resource_exhausted("etcdserver: too many requests");
    let waiting = WAITING.try_acquire().map_err(busy)?;
    let permit = HASHING.acquire().await;
    drop(waiting);
    // The work owns the permit, because it continues even if the client disconnects.
    let done = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.map_err(|error| Status::internal(format!("cannot hash a password: {error}")))
}
