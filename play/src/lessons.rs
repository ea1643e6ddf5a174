//! The lessons. Each question runs a scene, and pairs each choice with a condition on that run, so
//! the engine decides which answer is right. The figures in explanations come from the run too.

mod election;
mod fencing;
mod log_safety;
mod majority;
mod partition;
mod split_vote;
mod window;

use serde::Serialize;

use crate::run::Run;

const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;
const N5: usize = 4;

const LESSONS: [(&str, &[Part]); 7] = [
    ("An election", &[election::first, election::comeback]),
    ("A split vote", &[split_vote::tie, split_vote::certainty]),
    ("A majority commits", &[majority::three_of_five, majority::two_of_five]),
    ("Log safety", &[log_safety::winner, log_safety::lost_entry, log_safety::shorter_log]),
    ("Two leaders", &partition::PARTS),
    ("The window without a leader", &[window::length, window::calls]),
    ("A paused leader", &[fencing::without_token, fencing::with_token]),
];

/// Makes a question. The argument is the election timeout that the reader has chosen.
type Part = fn(u64) -> Result<Question, String>;

#[derive(Default, Serialize)]
pub struct Question {
    scene: String,
    /// The time from which the scene is played.
    from: f64,
    /// The time at which the scene stops for the prediction.
    ask: f64,
    setup: &'static str,
    question: &'static str,
    /// The choices, each with `true` if the engine did that.
    choices: Vec<(&'static str, bool)>,
    explanation: String,
    bars: Vec<Bar>,
    /// The title of each lesson, and its number of questions.
    contents: [(&'static str, usize); 7],
}

/// A bar in a chart beside the explanation: its label, its extent and its value.
#[derive(Serialize)]
struct Bar(String, std::ops::Range<f64>, String);

/// Returns a question. Lessons and their parts are counted from one.
pub fn question(lesson: usize, part: usize, timeout_ms: u64) -> Result<Question, String> {
    let absent = |what, count| format!("there is no {what}; choose one from 1 to {count}");
    let found = LESSONS.get(lesson.wrapping_sub(1));
    let (_, parts) = found.ok_or(absent(format!("lesson {lesson}"), LESSONS.len()))?;
    let make = parts.get(part.wrapping_sub(1));
    make.ok_or(absent(format!("question {part} in lesson {lesson}"), parts.len()))?(timeout_ms)
}

/// Returns a question without texts that plays the scene of `run` from `from`, and stops at `ask`.
fn about(run: &Run, from: f64, ask: f64) -> Question {
    let contents = LESSONS.map(|(title, parts)| (title, parts.len()));
    Question { scene: run.scene.text.clone(), from, ask, contents, ..Question::default() }
}

/// Returns the error for a scene in which the engine has not done what the question presumes.
fn missing(what: &str) -> String {
    format!("the scene of this lesson has no {what}; the engine has changed, so update the lesson")
}

#[cfg(test)]
mod tests {
    use kontiki_testkit::trace::Role;

    use super::*;
    use crate::film::{Film, Tone};
    use crate::run::run;

    fn right(question: &Question) -> Vec<usize> {
        (0..question.choices.len()).filter(|choice| question.choices[*choice].1).collect()
    }

    /// The explanations are written for these answers.
    #[test]
    fn the_engine_gives_the_explained_answers() {
        let answers: [&[usize]; 7] =
            [&[1, 2], &[2, 2], &[0, 1], &[1, 2, 2], &[1, 0, 1, 2], &[1, 0], &[1, 0]];
        for (lesson, answers) in (1..).zip(answers) {
            assert_eq!(answers.len(), LESSONS[lesson - 1].1.len());
            for (part, answer) in (1..).zip(answers) {
                let question = question(lesson, part, 1000).expect("a question");
                assert_eq!(right(&question), [*answer], "{}", question.explanation);
            }
        }
    }

    fn film(lesson: usize, part: usize) -> Film {
        run(&question(lesson, part, 1000).expect("a question").scene).expect("a run").film
    }

    #[test]
    fn the_first_timer_wins_each_election_of_lesson_1() {
        let film = film(1, 2);
        for after in [0.0, 1500.0] {
            let first = film.first(after, |state| state.role == Some(Role::PreCandidate));
            assert_eq!(film.elected(after).map(|it| it.0), first.map(|it| it.0), "after {after}");
        }
    }

    #[test]
    fn the_last_picture_of_the_split_vote_shows_its_winner() {
        let Question { explanation, .. } = question(2, 1, 1000).expect("a question");
        let film = film(2, 1);
        let [leader] = film.leaders(film.end)[..] else { panic!("not one leader") };
        let term = film.state(leader, film.end).term;
        let verdict = format!("{} won term {term}.", film.names[leader]);
        assert!(explanation.contains(&verdict), "{explanation}");
    }

    #[test]
    fn lesson_4_shows_why_the_votes_are_refused() {
        for (part, text) in [
            (
                1,
                "N2 refuses to vote for N3: entry 3 of term 1 is less up to date than its entry 4 of term 1",
            ),
            (
                3,
                "N3 refuses to vote for N1: entry 6 of term 2 is less up to date than its entry 5 of term 3",
            ),
        ] {
            let events: Vec<_> = film(4, part).events.into_iter().map(|it| it.text).collect();
            assert!(events.iter().any(|it| it == text), "{events:#?}");
        }
    }

    #[test]
    fn lesson_4_asks_who_can_lead_only_when_all_links_work() {
        for part in [1, 3] {
            let Question { scene, ask, .. } = question(4, part, 1000).expect("a question");
            let steps = scene.split("; ").skip(1).filter_map(|step| step.split_once(' '));
            let before = steps.filter(|(at, _)| at.parse::<f64>().is_ok_and(|at| at <= ask));
            let last = before.filter(|(_, step)| step.starts_with("cut") || *step == "heal").last();
            assert_eq!(last.map(|(_, step)| step), Some("heal"), "{scene}");
        }
    }

    #[test]
    fn the_deposed_leader_of_lesson_5_has_a_successor() {
        let Question { ask, .. } = question(5, 3, 1000).expect("a question");
        let film = film(5, 3);
        let [before, after] = [ask, film.end].map(|at| film.leaders(at));
        assert!(before.len() == 1 && after.len() == 1 && before != after, "{before:?} {after:?}");
    }

    #[test]
    fn an_event_says_that_the_write_of_a_minority_is_proposed_again() {
        let events: Vec<_> = film(5, 4).events.into_iter().map(|event| event.text).collect();
        let retries = events.iter().filter(|text| text.starts_with("N1 proposes a write again"));
        assert_eq!(retries.count(), 1, "{events:#?}");
    }

    #[test]
    fn lesson_7_shows_the_late_write_as_harm_and_its_rejection_as_good() {
        let last =
            |part| film(7, part).events.into_iter().rfind(|event| event.text.contains("database"));
        let [taken, rejected] = [1, 2].map(|part| last(part).expect("a write"));
        assert!(matches!(taken.tone, Tone::Bad), "{}", taken.text);
        assert!(matches!(rejected.tone, Tone::Good), "{}", rejected.text);
    }

    #[test]
    fn the_window_is_between_its_computed_bounds() {
        for timeout_ms in (150..=300).step_by(10).chain([1000]) {
            let question = question(6, 1, timeout_ms).expect("a question");
            let [least, measured, most] = [0, 1, 2].map(|bar| question.bars[bar].1.end);
            assert!((least..=most).contains(&measured), "{timeout_ms}: {least} {measured} {most}");
            assert_eq!(right(&question), [1], "{timeout_ms}");
            assert_eq!(right(&super::question(6, 2, timeout_ms).expect("a question")), [0]);
        }
    }
}
