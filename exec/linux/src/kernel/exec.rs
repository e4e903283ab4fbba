//! `execve`, and the start of a machine's first process.
//!
//! All state of a process except its memory is in the simulator. `execve` therefore starts a new
//! real process and kills the old one.

use super::debuggee::Fate;
use super::descriptors::{Descriptor, Object, OpenFile, Output};
use super::event::JobId;
use super::files::open_backing;
use super::limits::Limits;
use super::paths::At;
use super::process::{INIT, Inherited, ThreadState};
use super::task::Task;
use super::{Event, Failure, Kernel, Result, fail, unsupported};
use crate::disk::{Inode, Kind};
use crate::vfs::{Context, FileSystem, Last, Location};
use gamekeeper_tracee::{Executable, MappedFile, Program, Thread};
use nix::errno::Errno;
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

/// How many scripts can be chained through their interpreters.
const SCRIPTS_MAX: usize = 4;
const ARGUMENT_BYTES_MAX: usize = 128 << 10;

type Strings = Vec<Vec<u8>>;

/// Who looks for a program and its interpreters, and from which working directory.
struct Search<'a> {
    fs: &'a FileSystem,
    context: Context<'a>,
    directory: Location,
}

impl Search<'_> {
    fn find(&self, path: &[u8]) -> Result<Location> {
        Ok(self
            .fs
            .resolve(&self.context, &self.directory, path, Last::Follow)?
            .into_existing()?)
    }
}

/// A program that has been started.
struct Started {
    thread: Thread,
    name: String,
    program: Location,
    args: Strings,
}

/// The first process of a job.
#[derive(Clone, Copy)]
pub struct Launch<'a> {
    /// A path, or a name to look up in the `PATH` of `env`.
    pub program: &'a str,
    /// The arguments, starting with the name of the program.
    pub args: &'a [String],
    /// Entries of the form `NAME=value`.
    pub env: &'a [String],
    /// The absolute path of the working directory.
    pub directory: &'a str,
}

/// Why the first process of a job cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `chdir` or `execvp` would fail on Linux too.
    #[error(
        "{program} cannot be started on {machine}: {errno}; check the command and its interpreter"
    )]
    Failed {
        program: String,
        machine: String,
        errno: Errno,
    },
    /// The simulator cannot run the program.
    #[error("{program} cannot be started: {why}")]
    Unsupported { program: String, why: String },
}

impl Kernel {
    /// Starts a job, which gets no input and whose output becomes [`Event::Output`].
    pub fn start(
        self: &Rc<Self>,
        job: JobId,
        launch: Launch<'_>,
    ) -> std::result::Result<(), StartError> {
        let program = launch.program.into();
        self.start_process(job, launch)
            .map_err(|failure| match failure {
                Failure::Errno(errno) => StartError::Failed {
                    program,
                    machine: self.machine.label().into(),
                    errno,
                },
                Failure::Unsupported(why) => StartError::Unsupported { program, why },
                Failure::Interrupted | Failure::NoReturn => unreachable!("no thread is running"),
            })
    }

    /// Returns the path of a program, as `execvp` finds it.
    fn find_program(&self, search: &Search, name: &str, env: &[String]) -> Result<Vec<u8>> {
        if name.contains('/') {
            return Ok(name.into());
        }
        let search_path = env.iter().find_map(|it| it.strip_prefix("PATH="));
        for prefix in search_path.unwrap_or_default().split(':') {
            let prefix = if prefix.is_empty() { "." } else { prefix };
            let path = format!("{prefix}/{name}").into_bytes();
            let found = search.find(&path).map(|it| it.inode);
            if found.is_ok_and(|it| !it.is_directory() && it.permissions.get() & 0o111 != 0) {
                return Ok(path);
            }
        }
        fail(Errno::ENOENT)
    }

    fn start_process(self: &Rc<Self>, job: JobId, launch: Launch<'_>) -> Result<()> {
        let Launch {
            program,
            args,
            env,
            directory,
        } = launch;
        let now = self.now();
        let directory = self.fs.find(directory.as_bytes())?;
        directory.inode.directory()?;
        let search = Search {
            fs: &self.fs,
            context: Context {
                now,
                ..Context::default()
            },
            directory: directory.clone(),
        };
        let path = self.find_program(&search, program, env)?;
        let args = args.iter().cloned().map(String::into_bytes).collect();
        let env: Strings = env.iter().map(|entry| entry.clone().into_bytes()).collect();
        let started = self.load(&search, search.find(&path)?, path, args, &env)?;
        let id = self.assign_first_id(job);
        let leader = if self.is_container() { id } else { INIT };
        let state = Inherited {
            job,
            group: leader,
            session: leader,
            root: self.fs.root.clone(),
            directory,
            umask: 0o022,
            credentials: self.initial_credentials(),
            name: started.name,
            program: started.program,
            args: started.args,
            is_dumpable: true,
            is_thp_disabled: false,
            keeps_capabilities: false,
            timer_slack_ns: None,
            limits: Limits::initial(self.is_container()),
            actions: BTreeMap::new(),
            mappings: Vec::new(),
        };
        self.create_idle_init(&started.thread, &state);
        let process = self.add_process(id, None, &started.thread, state);
        let has_open_input = self.container.get().is_some_and(|it| it.has_open_input);
        let input = if job == JobId::Main && has_open_input {
            self.open_idle_pipe()
        } else {
            self.open(search.find(b"/dev/null")?, libc::O_RDONLY)?
        };
        let event = move |lines| Event::Output { job, lines };
        let output = || OpenFile::new(Object::Output(Output::new(event)), libc::O_WRONLY);
        let descriptors = (0..).zip([input, output(), output()]).map(|(fd, file)| {
            (
                fd,
                Descriptor {
                    file,
                    closes_on_exec: false,
                },
            )
        });
        process.descriptors.replace(descriptors.collect());
        let thread = ThreadState::new(id, self.initial_credentials());
        Task::spawn(self, process, thread, started.thread);
        Ok(())
    }

    fn open_executable(&self, search: &Search, location: &Location) -> Result<MappedFile> {
        let inode = &location.inode;
        let file = match &inode.kind {
            _ if search.context.check_permission(inode, libc::X_OK).is_err() => {
                return fail(Errno::EACCES);
            }
            Kind::File(_) if self.is_open_for_writing(inode) => return fail(Errno::ETXTBSY),
            _ if let Some(backing) = inode.backing() => open_backing(&*backing)?,
            Kind::File(contents) => contents.borrow_mut().mirror(false)?,
            _ => return fail(Errno::EACCES),
        };
        let path = String::from_utf8_lossy(&location.path()).into_owned();
        Ok(MappedFile { file, path })
    }

    /// Opens the dynamic loader that an executable names.
    fn open_interpreter(&self, search: &Search, path: &[u8]) -> Result<Executable> {
        let source = self.open_executable(search, &search.find(path)?)?;
        Executable::read(source).or(fail(Errno::ELIBBAD))
    }

    /// True if a process has the file open for writing. As on Linux, a memfd does not count; it is
    /// recognised by having no name.
    fn is_open_for_writing(&self, inode: &Inode) -> bool {
        let writes = |it: &Descriptor| {
            it.file.is_writable()
                && it
                    .file
                    .node()
                    .is_ok_and(|node| node.location.inode.id == inode.id)
        };
        let writers = self.processes_where(|it| it.descriptors.borrow().values().any(writes));
        inode.links.get() > 0 && !writers.is_empty()
    }

    /// Starts an executable, or the interpreter of a script. `path` is the name by which the caller
    /// refers to `file`.
    fn load(
        &self,
        search: &Search,
        mut file: Location,
        mut path: Vec<u8>,
        mut args: Strings,
        env: &Strings,
    ) -> Result<Started> {
        let requested = path.clone();
        let ids = match &search.context.caller {
            Some(caller) => caller.owner,
            None => self.initial_credentials().owner(),
        };
        for _ in 0..=SCRIPTS_MAX {
            let source = self.open_executable(search, &file)?;
            let mut head = vec![0; file.inode.size().min(256) as usize];
            source
                .file
                .read_exact_at(&mut head, 0)
                .map_err(|_| Errno::EIO)?;
            if let Some((interpreter, argument)) = interpreter_of(&head) {
                let script = std::mem::replace(&mut path, interpreter.clone());
                let first = [Some(interpreter), argument, Some(script)]
                    .into_iter()
                    .flatten();
                args = first.chain(args.into_iter().skip(1)).collect();
                file = search.find(&path)?;
                continue;
            }
            let executable = Executable::read(source)?;
            let interpreter = executable
                .interpreter()
                .map(|path| self.open_interpreter(search, path))
                .transpose()?;
            let random = self.machine.random_bytes(16);
            let program = Program {
                executable: &executable,
                interpreter: interpreter.as_ref(),
                path: &requested,
                args: &args,
                env,
                random: std::array::from_fn(|index| random[index]),
                user: ids.user,
                group: ids.group,
                owner: self.machine.label(),
            };
            let path = file.path();
            let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            return match self.machine.tracer().spawn(&program) {
                Ok(thread) => Ok(Started {
                    thread,
                    name: String::from_utf8_lossy(name).into_owned(),
                    program: file,
                    args,
                }),
                Err(errno @ (Errno::E2BIG | Errno::ENOEXEC)) => fail(errno),
                Err(Errno::EADDRINUSE) => {
                    unsupported("the executable needs addresses that the simulator reserves")
                }
                Err(Errno::EPERM) => {
                    unsupported("executing a real file from a `noexec` mount".to_string())
                }
                Err(errno) => unsupported(format!("the real kernel returned {errno}")),
            };
        }
        fail(Errno::ELOOP)
    }
}

/// Parses the first line of a script into the interpreter and its optional argument.
fn interpreter_of(head: &[u8]) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
    let line = head
        .strip_prefix(b"#!")?
        .split(|byte| *byte == b'\n')
        .next()?;
    let mut words = line.trim_ascii().splitn(2, u8::is_ascii_whitespace);
    let interpreter = words.next().filter(|word| !word.is_empty())?;
    Some((
        interpreter.to_vec(),
        words.next().map(|rest| rest.trim_ascii().to_vec()),
    ))
}

impl Task {
    pub(super) fn sys_execveat(&self, at: At, args: u64, env: u64, flags: i32) -> Result {
        let kernel = &self.kernel;
        let process = &self.process;
        let path = self.path_of(at)?;
        let strings = self.read_strings(args)?;
        let env = self.read_strings(env)?;
        self.decode(args, || {
            format!(
                "{:?}",
                Vec::from_iter(strings.iter().map(|it| String::from_utf8_lossy(it)))
            )
        });
        let file = self.locate(at, flags)?;
        let search = Search {
            fs: &kernel.fs,
            context: self.context(),
            directory: process.state.borrow().directory.clone(),
        };
        let name = path.rsplit(|byte| *byte == b'/').next().map(Vec::from);
        let started = kernel.load(&search, file, path, strings, &env)?;

        kernel.announce_end(process, Fate::Replaced);
        let threads = process.threads.borrow().clone();
        for other in threads
            .iter()
            .filter(|other| !Rc::ptr_eq(other, &self.thread))
        {
            kernel.end_thread(process, other);
        }
        kernel.release_robust_futexes(process, &self.thread);
        self.thread.id.set(process.id);
        self.thread.clear_on_exit.set(0);
        self.thread.name.replace(name.unwrap_or_default());
        process
            .tracee
            .replace(started.thread.process().clone())
            .kill();
        self.tracee.replace(started.thread);
        self.set_credentials(self.credentials().after_exec());
        process.aio.take();
        process.usage.take();
        process.points.take();
        process.visits.take();
        {
            let mut state = process.state.borrow_mut();
            state.name = started.name;
            state.args = started.args;
            state.program = started.program;
            state.is_dumpable = true;
            state.keeps_capabilities = false;
            state.mappings.clear();
            state.actions.retain(|_, action| action.is_ignore());
        }
        kernel.count_attachments(process.id);
        process.timers.borrow_mut().created.clear();
        self.close_where(|_, descriptor| descriptor.closes_on_exec);
        process.holds_parent.set(false);
        kernel.waiters.notify_all();
        Err(Failure::NoReturn)
    }

    /// Reads an array of pointers to strings that ends with a null pointer.
    fn read_strings(&self, array: u64) -> Result<Strings> {
        let mut strings = Vec::new();
        while array != 0
            && let pointer @ 1.. = self.read::<u64>(array + 8 * strings.len() as u64)?
        {
            match self.read_string(pointer, ARGUMENT_BYTES_MAX) {
                Err(Failure::Errno(Errno::ENAMETOOLONG)) => return fail(Errno::E2BIG),
                string => strings.push(string?),
            }
        }
        Ok(strings)
    }
}
