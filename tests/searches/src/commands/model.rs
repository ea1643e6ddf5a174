//! The command `model` searches all behaviors of the core within bounds (see
//! [`kontiki_searches::model`]).

use std::panic;
use std::process::ExitCode;

use clap::Args;
use kontiki_searches::model::{self, Configuration, Figures, Size};

/// Explores all behaviors of small groups of the core within given bounds.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Run only these searches.
    #[arg(long)]
    config: Vec<String>,
    /// Run all searches, including the large ones, which take minutes and gigabytes.
    #[arg(long)]
    all: bool,
    /// Run only the small searches (default).
    #[arg(long, conflicts_with = "all")]
    smoke: bool,
    /// Stop each search after this many states.
    #[arg(long, default_value_t = 4_000_000_000)]
    states_max: u64,
    /// Count states that differ only in node IDs separately.
    #[arg(long)]
    no_symmetry: bool,
    /// Print the statistics after each depth.
    #[arg(long)]
    progress: bool,
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    let mut chosen = model::configurations();
    if let Some(name) =
        arguments.config.iter().find(|name| chosen.iter().all(|it| it.name != **name))
    {
        let names: Vec<&str> = chosen.iter().map(|it| it.name).collect();
        return Err(format!("unknown search {name}, expected one of {}", names.join(", ")));
    }
    chosen.retain(|it| match arguments.config.as_slice() {
        [] => arguments.all || it.size == Size::Small,
        names => names.iter().any(|name| name == it.name),
    });
    panic::set_hook(Box::new(|_| {})); // Violations are printed below.
    let mut all = Figures { is_exhausted: true, ..Figures::default() };
    for configuration in chosen {
        match check(configuration, arguments) {
            Some(figures) => all = all.and(figures),
            None => return Ok(ExitCode::FAILURE),
        }
    }
    println!("total: {all}\nno rule is violated");
    Ok(ExitCode::SUCCESS)
}

fn check(mut configuration: Configuration, arguments: &Arguments) -> Option<Figures> {
    configuration.bounds.symmetry &= !arguments.no_symmetry;
    let Configuration { name, about, bounds, .. } = &configuration;
    println!("{name}: {about}\n  {bounds}");
    let watch = |figures: &Figures| {
        if arguments.progress {
            println!("  … {figures}");
        }
    };
    match configuration.check(arguments.states_max, watch) {
        Ok(figures) => {
            println!("  {figures}");
            Some(figures)
        }
        Err(violation) => {
            println!("{violation}");
            None
        }
    }
}
