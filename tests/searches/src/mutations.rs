//! Mutations: faults in the source code that the harnesses have to find, one at a time.
//!
//! The list is `mutations.txt`; the crates that it changes do not know of it. [`sources`] returns
//! their source code with a switch at each place, so that one build serves all mutations.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The environment variable that names the mutation to switch on.
pub const VARIABLE: &str = "KONTIKI_MUTATION";

const LIST: &str = include_str!("mutations.txt");

/// A change of one place in the source code. Those with the same name belong together.
#[derive(Clone, Debug, Default)]
pub struct Mutation {
    /// Its name.
    pub name: &'static str,
    /// The fault, in a sentence.
    pub breaks: &'static str,
    /// The path of the changed file from the root of the repository.
    pub file: &'static str,
    /// The expression or the statements to replace.
    pub find: String,
    /// The expression or the statements to run instead.
    pub replace: String,
}

/// Returns all mutations, in the order of the list.
///
/// # Panics
/// Panics if a line of the list has none of the forms that its head describes.
pub fn all() -> Vec<Mutation> {
    let (mut mutations, mut file) = (Vec::<Mutation>::new(), "");
    for line in LIST.lines() {
        if line.is_empty() || line.starts_with(['#', '@', '%', '!']) {
            continue;
        }
        if let Some(path) = line.strip_prefix("== ") {
            file = path;
        } else if let Some((text, last)) = line.strip_prefix('-').zip(mutations.last_mut()) {
            add_line(&mut last.find, text);
        } else if let Some((text, last)) = line.strip_prefix('+').zip(mutations.last_mut()) {
            add_line(&mut last.replace, text);
        } else {
            let (name, breaks) = line.split_once(": ").expect("NAME: DESCRIPTION");
            mutations.push(Mutation { name, breaks, file, ..Mutation::default() });
        }
    }
    mutations
}

/// Returns the episode in which the search of the whole engine looks for a mutation, if the list names one.
pub fn episode(name: &str) -> Option<&'static str> {
    line_after(name)?.strip_prefix("@ ")
}

/// Returns the search in which the model checker looks for a mutation, if the list names one.
pub fn configuration(name: &str) -> Option<&'static str> {
    line_after(name)?.strip_prefix("% ")
}

/// Returns the arguments of `cargo test` that must fail with a mutation, if the list names them.
pub fn test(name: &str) -> Option<&'static str> {
    line_after(name)?.strip_prefix("! ")
}

fn line_after(name: &str) -> Option<&'static str> {
    let mut lines = LIST.lines();
    lines.find(|line| line.split_once(": ").is_some_and(|(other, _)| other == name))?;
    lines.next()
}

fn add_line(text: &mut String, line: &str) {
    if !text.is_empty() {
        text.push('\n');
    }
    text.push_str(line.strip_prefix(' ').unwrap_or(line));
}

/// Returns the path and the text of the source files that change, with a switch for each mutation.
/// `root` is the root of the repository.
///
/// # Errors
/// Names the mutations whose text does not occur exactly once in its file, or overlaps that of
/// another mutation, and the files that cannot be read.
pub fn sources(root: &Path) -> Result<BTreeMap<PathBuf, String>, String> {
    let mutations = all();
    let (mut sources, mut problems) = (BTreeMap::new(), Vec::new());
    let mut places = BTreeMap::<_, Vec<&Mutation>>::new();
    for mutation @ Mutation { name, file, find, .. } in &mutations {
        if !sources.contains_key(file) {
            sources.insert(*file, read(root, file)?);
        }
        match sources[file].match_indices(find).collect::<Vec<_>>()[..] {
            [(at, _)] => places.entry((*file, at)).or_default().push(mutation),
            ref all => problems.push(format!(
                "mutation {name}: {file} has this text {} times instead of once:\n{find}",
                all.len()
            )),
        }
    }
    // From the end of each file, so that the offsets before it stay valid.
    for ((file, at), mutations) in places.into_iter().rev() {
        let Mutation { name, find, .. } = mutations[0];
        let source = sources.entry(file).or_default();
        if !source[at..].starts_with(find) || mutations.iter().any(|other| other.find != *find) {
            problems.push(format!(
                "mutation {name}: this text overlaps that of another mutation of {file}; mutations \
                 of one place need the same text:\n{find}"
            ));
            continue;
        }
        source.replace_range(at..at + find.len(), &switch(find, &mutations));
    }
    if !problems.is_empty() {
        let advice = "adapt the mutations in tests/searches/src/mutations.txt to the source code";
        return Err(format!("{advice}\n\n{}", problems.join("\n\n")));
    }
    Ok(sources.into_iter().map(|(file, source)| (root.join(file), source)).collect())
}

/// Returns the path and the text of the source files that one mutation changes, without a switch.
///
/// # Errors
/// Names a file that cannot be read.
pub fn sources_with(root: &Path, name: &str) -> Result<BTreeMap<PathBuf, String>, String> {
    let mut sources = BTreeMap::new();
    for edit in all().iter().filter(|edit| edit.name == name) {
        let path = root.join(edit.file);
        let source = sources.remove(&path).map_or_else(|| read(root, edit.file), Ok)?;
        sources.insert(path, source.replace(&edit.find, &edit.replace));
    }
    Ok(sources)
}

fn read(root: &Path, file: &str) -> Result<String, String> {
    fs::read_to_string(root.join(file)).map_err(|error| format!("cannot read {file}: {error}"))
}

fn switch(find: &str, mutations: &[&Mutation]) -> String {
    let mut switch = String::new();
    for Mutation { name, replace, .. } in mutations {
        switch += &format!("if {} {{ {replace} }} else ", is_on(name));
    }
    switch += &format!("{{ {find} }}");
    // An expression may be an operand.
    if find.ends_with(';') { switch } else { format!("({switch})") }
}

/// Returns the condition of a switch. It needs only `std`, so that it compiles in each crate.
fn is_on(name: &str) -> String {
    let read = format!("|| std::env::var({VARIABLE:?}).is_ok_and(|on| on == {name:?})");
    format!("{{ static ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new({read}); *ON }}")
}
