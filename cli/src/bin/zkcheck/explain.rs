//! `--explain` and `--reduce`.

use clap::Args;
use gamekeeper_checker::explain::{self, Budget, Explanation};
use gamekeeper_checker::history::History;
use gamekeeper_checker::{Options, Verdict};
use std::fs;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct ExplainArguments {
    /// Explain a violation, with a reduced history that fails in the same way.
    #[arg(long)]
    pub explain: bool,
    /// Write the reduced history to this file: JSON lines for a native history, tab-separated lines
    /// for registers, and EDN for other third-party histories. Implies --explain; one input only.
    #[arg(long, value_name = "OUT")]
    pub reduce: Option<PathBuf>,
    /// Check at most this many candidate histories during a reduction.
    #[arg(long, value_name = "N", default_value_t = Budget::default().checks)]
    pub checks: u32,
}

impl ExplainArguments {
    pub fn wanted(&self) -> bool {
        self.explain || self.reduce.is_some()
    }

    /// Explains a violation and writes the reduced history, if requested.
    ///
    /// # Errors
    /// The reduced history cannot be written. The message names the file.
    pub fn apply(
        &self,
        history: &History,
        options: &Options,
        verdict: &Verdict,
    ) -> Result<Option<Explanation>, String> {
        let Verdict::Invalid(violation) = verdict else {
            return Ok(None);
        };
        let explanation = explain::explain(history, options, violation, self.budget());
        self.write(&explanation)?;
        Ok(Some(explanation))
    }

    /// Writes the reduced history, if requested.
    ///
    /// # Errors
    /// The reduced history cannot be written. The message names the file.
    pub fn write(&self, explanation: &Explanation) -> Result<(), String> {
        if let (Some(file), Some(reduced)) = (&self.reduce, &explanation.reduced) {
            fs::write(file, &reduced.file)
                .map_err(|error| format!("{}: {error}", file.display()))?;
        }
        Ok(())
    }

    /// Returns the budget for a reduction.
    pub fn budget(&self) -> Budget {
        Budget {
            checks: self.checks,
            ..Budget::default()
        }
    }
}
