//! Serves the page and its data. Errors are plain text for the reader.
//!
//! | request | answer |
//! |---|---|
//! | `GET /`, `GET /FILE` | the files in `page/` |
//! | `GET /api/lessons/LESSON/PART/TIMEOUT` | a question, judged by a run |
//! | `GET /api/compare` | Bully, Ring and Raft under each failure |
//! | `POST /api/files` | the number of the file in the body |
//! | `POST /api/film`, `GET /diagram/SOURCE` | the views of a source: a scene, or the number of a file |
//!
//! One thread handles one request at a time, which bounds the memory and the CPU in use.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use axum::body::{Body, to_bytes};
use axum::extract::{Path, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};

use crate::film::Film;
use crate::{compare, file, lessons, run::run};

macro_rules! page {
    ($($name:literal)+) => { [$(($name, include_str!(concat!("page/", $name)))),+] };
}

const PAGE: [(&str, &str); 13] = page! {
    "index.html" "icon.svg" "style.css" "main.js" "dom.js" "film.js" "player.js" "cluster.js"
    "logs.js" "lessons.js" "sandbox.js" "messages.js" "compare.js"
};
/// Allows only these files, and makes the browser refuse to parse any text as markup.
const PAGE_POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
/// The diagram is one file with its script. It runs without access to this origin or the network.
const DIAGRAM_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; \
    style-src 'unsafe-inline'; frame-ancestors 'self'; sandbox allow-scripts";
/// The number of opened files that are kept.
const FILES_MAX: usize = 4;

static FILES: Mutex<BTreeMap<u64, Arc<Film>>> = Mutex::new(BTreeMap::new());

type Answer<T> = Result<T, (StatusCode, String)>;

/// Serves until the process ends. `file` gets the number zero.
pub fn serve(listener: TcpListener, file: Option<Film>) -> io::Result<()> {
    files().extend(file.map(|file| (0, Arc::new(file))));
    let router = Router::new()
        .route("/", get(|| page(Path("index.html".into()))))
        .route("/{name}", get(page))
        .route("/api/lessons/{lesson}/{part}/{timeout}", get(question))
        .route("/api/compare", get(async || compare::all().map(Json).map_err(refused)))
        .route("/api/files", post(open))
        .route("/api/film", post(film))
        .route("/diagram/{source}", get(diagram))
        .layer(middleware::from_fn(guard));
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime
        .block_on(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await })
}

/// Refuses the requests of foreign pages. With DNS rebinding, they have a foreign host name.
async fn guard(request: Request, next: Next) -> Response {
    let asked = request.headers();
    let text = |name| asked.get(name).map(|it| it.to_str().unwrap_or_default());
    let host = text("host").unwrap_or_default();
    let is_local = matches!(host.split(':').next(), Some("127.0.0.1" | "localhost"));
    let is_own = text("origin").is_none_or(|origin| origin.strip_prefix("http://") == Some(host));
    // Any site may link to the page, but none may use an image or a frame to start a run.
    let is_foreign = matches!(text("sec-fetch-site"), Some("cross-site" | "same-site"));
    if !is_local || !is_own || is_foreign && request.uri().path() != "/" {
        let reason = "this server answers only its own page; open http://127.0.0.1 with its port";
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(PAGE_POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn page(Path(name): Path<String>) -> Response {
    let Some((_, text)) = PAGE.iter().find(|(known, _)| *known == name) else {
        return (StatusCode::NOT_FOUND, "there is no such page; open /").into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    ([(header::CONTENT_TYPE, kind)], *text).into_response()
}

async fn question(Path((lesson, part, timeout_ms)): Path<(usize, usize, u64)>) -> Answer<Response> {
    Ok(Json(lessons::question(lesson, part, timeout_ms).map_err(refused)?).into_response())
}

async fn open(body: Body) -> Answer<Json<u64>> {
    let bytes = to_bytes(body, file::BYTES_MAX).await.map_err(|_| file::TOO_LARGE.to_owned());
    let film = bytes.and_then(|bytes| file::parse(&bytes)).map_err(refused)?;
    let mut files = files();
    let number = files.last_key_value().map_or(1, |(last, _)| last + 1);
    files.insert(number, Arc::new(film));
    if files.len() > FILES_MAX {
        files.pop_first();
    }
    Ok(Json(number))
}

async fn film(source: String) -> Answer<Response> {
    Ok(Json(&*find(&source)?).into_response())
}

async fn diagram(Path(source): Path<String>) -> Answer<Response> {
    let html = Html(find(&source)?.diagram());
    Ok(([(header::CONTENT_SECURITY_POLICY, DIAGRAM_POLICY)], html).into_response())
}

fn find(source: &str) -> Answer<Arc<Film>> {
    let Ok(number) = source.parse() else { return Ok(run(source).map_err(refused)?.film.into()) };
    let file = files().get(&number).cloned();
    file.ok_or(refused(format!("file {number} is not open; open it again")))
}

fn files() -> MutexGuard<'static, BTreeMap<u64, Arc<Film>>> {
    FILES.lock()
}

fn refused(reason: String) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, reason)
}
