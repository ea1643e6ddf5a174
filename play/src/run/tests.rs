//! Steps that change single messages.

use super::run;
use crate::film::Film;

#[test]
fn a_drop_loses_its_message_and_leaves_the_past_unchanged() {
    let start = "nodes=3; 20 campaign N1; 100 write N1 x=1; 150 restart N2";
    let whole = run(&format!("{start}; 300 end")).expect("a run").film;
    assert!(whole.flights.len() > 20);
    for (index, flight) in whole.flights.iter().enumerate() {
        let Some(due) = flight.received else { continue };
        let (from, to) = (&whole.names[flight.from], &whole.names[flight.to]);
        let step = format!("150 drop {from}>{to} {}", flight.number);
        let film = run(&format!("{start}; {step}; 300 end")).expect("a run").film;
        let past =
            |film: &Film| film.records.iter().filter(|it| it.at < (due * 1e6) as u64 - 1).count();
        assert_eq!(film.records[..past(&film)], whole.records[..past(&whole)], "{step}");
        let lost = &film.flights[index];
        assert_eq!((&lost.content, lost.received), (&flight.content, None), "{step}");
    }
}
