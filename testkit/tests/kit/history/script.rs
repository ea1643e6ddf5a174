//! A compact notation for histories.

use std::fmt::Debug;

use kontiki_testkit::history::{Checked, Failure, History, Model, NotLinearizable, check};

/// The end of a call.
#[derive(Clone, Debug)]
pub(crate) enum End<O> {
    /// The time of the answer and its output.
    Ok(u64, O),
    Never,
    Refused,
}

/// The calls of a history: start, input and end. Each call has its own client.
pub(crate) type Script<M> = Vec<(u64, <M as Model>::Input, End<<M as Model>::Output>)>;

pub(crate) fn history<M: Model>(script: &Script<M>) -> History<M> {
    let mut history = History::new();
    for (client, (begin, input, end)) in (1..).zip(script) {
        let call = history.call(client, *begin, "x".to_owned(), input.clone());
        match end {
            End::Ok(end, output) => history.ok(call, *end, output.clone()),
            End::Never => {}
            End::Refused => history.refused(call),
        }
    }
    history
}

pub(crate) fn valid<M: Model>(script: Script<M>) -> Checked {
    check(&history::<M>(&script)).unwrap_or_else(|invalid| panic!("{script:?}\n{invalid}"))
}

pub(crate) fn invalid<M: Model>(script: Script<M>) -> NotLinearizable {
    match check(&history::<M>(&script)) {
        Err(Failure::Violation(violation)) => violation,
        other => panic!("{script:?}\n{other:?}"),
    }
}
