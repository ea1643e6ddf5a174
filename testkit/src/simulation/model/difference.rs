//! Finds the first place at which two states differ, with its keys and both values.

use std::collections::BTreeMap;

use rmpv::Value;

/// The most characters of a value in a message.
const TEXT_CHARS_MAX: usize = 200;
/// The number of bytes that are shown from the first one that differs.
const SHOWN_BYTES: usize = 16;

/// A path, and the value of each state there.
type Difference = (String, [String; 2]);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Ignored,
    Compared,
}

/// Compares two states in MessagePack. `field` is a path without keys, in which they differ.
pub(super) fn first(mut own: &[u8], mut other: &[u8], field: &str) -> Option<Difference> {
    let own = rmpv::decode::read_value(&mut own).ok()?;
    let other = rmpv::decode::read_value(&mut other).ok()?;
    let (mut own, mut other, mut path) = (&own, &other, String::new());
    for name in field.split('.') {
        let Some(both) = part(own, name).zip(part(other, name)) else { break };
        (own, other) = both;
        path = join(&path, &name.into());
    }
    // A set looks like a list, so the order counts only if nothing else differs.
    walk(own, other, &path, Order::Ignored).or_else(|| walk(own, other, &path, Order::Compared))
}

pub(super) fn shorten(text: String) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn walk(own: &Value, other: &Value, path: &str, order: Order) -> Option<Difference> {
    if text(own, order) == text(other, order) {
        return None;
    }
    match (own, other) {
        (Value::Map(own), Value::Map(other)) => walk_maps(own, other, path, order),
        (Value::Array(own), Value::Array(other)) => walk_lists(own, other, path, order),
        (Value::Binary(own), Value::Binary(other)) => {
            let at = own.iter().zip(other).take_while(|(own, other)| own == other).count();
            let shown =
                |bytes: &[u8]| format!("{:02x?}", &bytes[at..bytes.len().min(at + SHOWN_BYTES)]);
            let path = if path.is_empty() { "snapshot" } else { path };
            Some((format!("{path}[{at}..]"), [shown(own), shown(other)]))
        }
        _ => Some((path.into(), [own, other].map(shown))),
    }
}

type Entries = [(Value, Value)];

fn walk_maps(own: &Entries, other: &Entries, path: &str, order: Order) -> Option<Difference> {
    let mut keys = BTreeMap::<_, (&Value, [Option<&Value>; 2])>::new();
    for (side, entries) in [own, other].into_iter().enumerate() {
        for (key, value) in entries {
            keys.entry((key.as_u64(), shown(key))).or_insert((key, [None; 2])).1[side] =
                Some(value);
        }
    }
    // A key on one side only may be a field that a release has added, so those come last.
    let common = keys
        .values()
        .find_map(|(key, [own, other])| walk((*own)?, (*other)?, &join(path, key), order));
    common.or_else(|| {
        let (key, values) = keys.values().find(|(_, values)| values.contains(&None))?;
        Some((join(path, key), values.map(|value| value.map_or("nothing".into(), shown))))
    })
}

fn walk_lists(own: &[Value], other: &[Value], path: &str, order: Order) -> Option<Difference> {
    let differs = |(own, other): &(&Value, &Value)| text(own, order) != text(other, order);
    let changed: Vec<_> = own.iter().zip(other).enumerate().filter(|(_, it)| differs(it)).collect();
    if let [(at, (own, other))] = changed[..] {
        return walk(own, other, &format!("{path}[{at}]"), order);
    }
    if order == Order::Ignored {
        return Some((path.into(), [unshared(own, other), unshared(other, own)]));
    }
    // Leave out the common beginning.
    let from = changed.first().map_or(own.len().min(other.len()), |(at, _)| *at);
    let path = if from == 0 { path.into() } else { format!("{path}[{from}..]") };
    Some((path, [own, other].map(|list| shown(&Value::Array(list[from..].to_vec())))))
}

/// Shows the items of a list that the other one lacks.
fn unshared(list: &[Value], other: &[Value]) -> String {
    let mut counts = BTreeMap::<String, isize>::new();
    other.iter().for_each(|item| *counts.entry(text(item, Order::Ignored)).or_default() += 1);
    let is_unshared = |item: &&Value| {
        let count = counts.entry(text(item, Order::Ignored)).or_default();
        *count -= 1;
        *count < 0
    };
    let items: Vec<Value> = list.iter().filter(is_unshared).cloned().collect();
    match (list.len() - items.len(), shown(&Value::Array(items))) {
        (0, items) => items,
        (shared, items) => format!("{items} besides {shared} that both have"),
    }
}

fn part<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    value.as_map()?.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value)
}

fn join(path: &str, key: &Value) -> String {
    let is_name =
        |key: &&str| !key.is_empty() && key.chars().all(|it| it.is_alphanumeric() || it == '_');
    match key.as_str().filter(is_name) {
        Some(name) if path.is_empty() => name.into(),
        Some(name) => format!("{path}.{name}"),
        None => format!("{path}[{}]", shown(key)),
    }
}

fn shown(value: &Value) -> String {
    shorten(text(value, Order::Compared))
}

/// Returns a text that is equal for equal values. The order of a map never counts.
fn text(value: &Value, order: Order) -> String {
    match value {
        Value::Nil => "None".into(),
        Value::Array(items) => {
            let mut items: Vec<_> = items.iter().map(|item| text(item, order)).collect();
            if order == Order::Ignored {
                items.sort();
            }
            format!("[{}]", items.join(", "))
        }
        Value::Map(entries) => {
            let entry =
                |(key, value): &(_, _)| format!("{}: {}", text(key, order), text(value, order));
            let mut entries: Vec<_> = entries.iter().map(entry).collect();
            entries.sort();
            format!("{{{}}}", entries.join(", "))
        }
        other => other.as_str().map_or_else(|| other.to_string(), |text| format!("{text:?}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    fn first(own: serde_json::Value, other: serde_json::Value, field: &str) -> String {
        let [own, other] = [own, other].map(|it| rmp_serde::to_vec(&it).expect("JSON is encoded"));
        let (path, [own, other]) = super::first(&own, &other, field).expect("the values differ");
        format!("{path}: {own} / {other}")
    }

    #[test]
    fn names_the_keys_and_indexes_of_a_difference() {
        let state = |due| json!({"jobs": {"a b": [{"due": 1}, {"due": due}]}});
        assert_eq!(first(state(2), state(3), "jobs.*.*.due"), r#"jobs["a b"][1].due: 2 / 3"#);
        assert_eq!(first(json!({"m": {}}), json!({"m": {"k": 1}}), "m"), "m.k: nothing / 1");
        assert_eq!(
            first(json!([1, 2]), json!([3, 1, 2, 2]), ""),
            ": [] besides 2 that both have / [3, 2] besides 2 that both have"
        );
    }

    #[test]
    fn blames_an_order_only_if_nothing_else_differs() {
        let (own, other) = (json!({"a": [1, 2], "b": 1}), json!({"a": [2, 1], "b": 2}));
        assert_eq!(first(own, other, "*"), "b: 1 / 2");
        assert_eq!(first(json!({"a": [1, 2]}), json!({"a": [2, 1]}), "a.*"), "a: [1, 2] / [2, 1]");
    }
}
