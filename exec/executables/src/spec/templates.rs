//! Antithesis test templates: directories of commands whose prefixes say when they run.
//!
//! The rules are those of <https://antithesis.com/docs/test_templates/test_composer_reference/>.

use gamekeeper_linux::disk::Inode;
use gamekeeper_linux::vfs::Installer;
use gamekeeper_world::random::RandomStream;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Each directory in this one is a template.
pub const DIRECTORY: &str = "/opt/antithesis/test/v1";
/// The prefix of files and directories that only support the commands.
const HELPER: &str = "helper_";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Runs alone, before the faults.
    First,
    /// Runs repeatedly, beside other parallel drivers.
    Parallel,
    /// Runs repeatedly, beside no other driver.
    Serial,
    /// Runs once, as the only driver of its run.
    Singleton,
    /// Runs repeatedly, beside any driver.
    Anytime,
    /// Runs after the faults, once the drivers have been killed.
    Eventually,
    /// Runs after the faults, if all drivers have ended by themselves.
    Finally,
}

impl Kind {
    const PREFIXES: [(&str, Kind); 7] = [
        ("first_", Kind::First),
        ("parallel_driver_", Kind::Parallel),
        ("serial_driver_", Kind::Serial),
        ("singleton_driver_", Kind::Singleton),
        ("anytime_", Kind::Anytime),
        ("eventually_", Kind::Eventually),
        ("finally_", Kind::Finally),
    ];

    fn of(name: &str) -> Option<Kind> {
        Kind::PREFIXES
            .into_iter()
            .find_map(|(prefix, kind)| name.starts_with(prefix).then_some(kind))
    }

    pub fn is_driver(self) -> bool {
        matches!(self, Kind::Parallel | Kind::Serial | Kind::Singleton)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TestCommand {
    /// The index of the machine that has the command.
    pub member: usize,
    pub kind: Kind,
    /// The path below [`DIRECTORY`].
    pub name: String,
}

impl TestCommand {
    pub fn path(&self) -> String {
        format!("{DIRECTORY}/{}", self.name)
    }
}

/// The templates of all machines. Directories with the same name are one template.
#[derive(Default)]
pub struct Templates {
    commands: BTreeMap<String, Vec<TestCommand>>,
    /// The executables that never run, because their names have no known prefix.
    pub misnamed: Vec<String>,
}

/// Returns the entries of a directory except helpers, and follows their symbolic links.
fn list(fs: Installer<'_>, path: &str) -> Vec<(String, Option<Rc<Inode>>)> {
    let find = |path: &str| Some(fs.find(path.as_ref())?.inode);
    fs.list(path.as_ref())
        .into_iter()
        .flatten()
        .map(|name| String::from_utf8_lossy(&name).into_owned())
        .filter(|name| !name.starts_with('.') && !name.starts_with(HELPER))
        .map(|name| (name.clone(), find(&format!("{path}/{name}"))))
        .collect()
}

impl Templates {
    /// Adds the commands of one machine.
    ///
    /// # Errors
    ///
    /// If a file is named like a command, but cannot be executed.
    pub fn discover(&mut self, member: usize, fs: Installer<'_>) -> Result<(), String> {
        for (template, inode) in list(fs, DIRECTORY) {
            if inode.is_some_and(|it| !it.is_directory()) && Kind::of(&template).is_some() {
                return Err(format!(
                    "{DIRECTORY}/{template} is in no template; move it to {DIRECTORY}/main"
                ));
            }
            for (file, inode) in list(fs, &format!("{DIRECTORY}/{template}")) {
                let name = format!("{template}/{file}");
                if inode.as_ref().is_some_and(|it| it.is_directory()) {
                    continue;
                }
                let is_executable = inode.is_some_and(|it| it.permissions.get() & 0o111 != 0);
                match Kind::of(&file) {
                    Some(kind) if is_executable => {
                        let commands = self.commands.entry(template.clone()).or_default();
                        commands.push(TestCommand { member, kind, name });
                    }
                    Some(_) => {
                        return Err(format!(
                            "the test command {DIRECTORY}/{name} is not executable; use `chmod +x`"
                        ));
                    }
                    None if is_executable => self.misnamed.push(name),
                    None => {}
                }
            }
        }
        Ok(())
    }

    pub fn iter(&self) -> impl Iterator<Item = &TestCommand> {
        self.commands.values().flatten()
    }

    /// Chooses the commands of one run.
    ///
    /// # Errors
    ///
    /// If there is no template, or one has nothing to run during the faults.
    pub fn select(&self, rng: &mut RandomStream) -> Result<Selection, String> {
        let is_workload = |it: &TestCommand| it.kind.is_driver() || it.kind == Kind::Anytime;
        if let Some((name, _)) = self
            .commands
            .iter()
            .find(|(_, commands)| !commands.iter().any(is_workload))
        {
            return Err(format!(
                "the test template `{name}` needs a driver or an `anytime_` command"
            ));
        }
        let templates = Vec::from_iter(self.commands.values());
        if templates.is_empty() {
            return Err(format!(
                "no running service has a test command in a directory of {DIRECTORY}; a service must stay up for its commands to run"
            ));
        }
        let commands = rng.pick(&templates);
        let of_kinds =
            |kinds: &[Kind]| Vec::from_iter(commands.iter().filter(|it| kinds.contains(&it.kind)));
        let mut choose = |kinds: &[Kind]| {
            let candidates = of_kinds(kinds);
            (!candidates.is_empty()).then(|| rng.pick(&candidates).clone())
        };
        let driver = choose(&[Kind::Parallel, Kind::Serial, Kind::Singleton]);
        let singleton = driver.filter(|it| it.kind == Kind::Singleton);
        let repeated = match singleton {
            Some(_) => of_kinds(&[Kind::Anytime]),
            None => of_kinds(&[Kind::Parallel, Kind::Serial, Kind::Anytime]),
        };
        Ok(Selection {
            first: choose(&[Kind::First]),
            singleton,
            repeated: repeated.into_iter().cloned().collect(),
            last: choose(&[Kind::Eventually, Kind::Finally]),
            fallback: choose(&[Kind::Eventually]),
        })
    }
}

/// The commands of one run, all from one template.
pub struct Selection {
    pub first: Option<TestCommand>,
    pub singleton: Option<TestCommand>,
    pub repeated: Vec<TestCommand>,
    /// An `eventually_` or a `finally_` command.
    pub last: Option<TestCommand>,
    /// The `eventually_` command that runs if a `finally_` command may not.
    pub fallback: Option<TestCommand>,
}
