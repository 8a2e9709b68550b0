//! The handle to a store, whose last clone closes it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;

use super::catalog::Catalog;
use super::control::{Control, Jobs};
use super::pending::Reply;
use super::{Error, Log, LogOptions, Pending, StoreOptions};
use crate::disk::thread_group::contain_panic;

/// A directory of logs, and the threads that work on it.
///
/// Clones are cheap, and all refer to the same store. Dropping the last one closes the store like
/// [`Store::close`], and blocks until that is done.
///
/// # Resources
///
/// The stores of a process take at most half of its locked memory. The threads of a store share a
/// quarter of the process's limit on open files, but each may use 64 files even if its share is
/// smaller. Under load, the write cache grows to 64 MiB. An idle store wakes about every ten
/// seconds. [`StoreOptions::journal_bytes`] describes the disk space that a store needs.
///
/// # Signals, logging and `fork`
///
/// The library installs no signal handler or subscriber, and prints nothing. It reports through
/// `tracing`, from its own threads. A subscriber may append there, but must not wait for the
/// result.
///
/// A child of `fork` cannot use the handles that it inherits, and dropping them there does nothing.
/// If the program is killed, such a child keeps the directory locked until it ends or calls `exec`.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

struct Shared {
    directory: PathBuf,
    control: Control,
    control_thread: Mutex<Option<JoinHandle<()>>>,
}

impl Store {
    /// Opens the store in a directory, and creates both if needed. After a crash it recovers every
    /// acknowledged record. Dropping the result blocks until the directory is unlocked again.
    ///
    /// # Errors
    /// [`Error::Locked`], [`Error::NotAStore`], [`Error::DiskFull`], [`Error::Io`]. If a single log
    /// cannot be opened, the store still opens, and [`Store::log`] returns that log's error.
    pub fn open(directory: impl AsRef<Path>) -> Pending<Store> {
        Store::open_with(directory, StoreOptions::new())
    }

    /// Opens a store like [`Store::open`], with other options.
    ///
    /// # Errors
    /// [`Error::InvalidOption`], and those of [`Store::open`].
    pub fn open_with(directory: impl AsRef<Path>, options: StoreOptions) -> Pending<Store> {
        let (control, jobs) = Control::new();
        let store = Store(Arc::new(Shared {
            directory: directory.as_ref().to_owned(),
            control,
            control_thread: Mutex::default(),
        }));
        let (reply, pending) = Pending::new(&store.0.control.liveness);
        let opening = Opening {
            directory: store.0.directory.clone(),
            options,
            control: store.0.control.clone(),
            store: Arc::downgrade(&store.0),
        };

        let thread = match crate::threads::spawn("uringlog-store", move || opening.run(reply, jobs))
        {
            Ok(thread) => thread,
            Err(error) => return Pending::failed(Error::from_thread(error)),
        };
        *store.0.control_thread.lock().unwrap_or_else(PoisonError::into_inner) = Some(thread);
        // Until the caller has its own handle, this one keeps the store open.
        pending.with_guard(store)
    }

    /// Returns the names of all logs, sorted.
    pub fn list(&self) -> Pending<Vec<String>> {
        self.0.control.run(|catalog| Ok(catalog.names()))
    }

    /// Returns an existing log. If the log has lacked the disk space to open, this call tries
    /// again.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the reason why its files could not be opened.
    pub fn log(&self, name: impl AsRef<str>) -> Pending<Log> {
        let name = name.as_ref().to_owned();
        self.0.control.run(move |catalog| catalog.log(&name))
    }

    /// Creates a log, durably. Its name follows the rules for Kafka's topics.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`], [`Error::InvalidName`], [`Error::InvalidOption`].
    pub fn create(&self, name: impl AsRef<str>, options: LogOptions) -> Pending<Log> {
        let name = name.as_ref().to_owned();
        self.0.control.change_logs(move |catalog| catalog.create(&name, options))
    }

    /// Returns a log, and creates it first if needed. A log that exists keeps its stored options;
    /// [`Log::configure`] changes them.
    ///
    /// # Errors
    /// [`Error::InvalidName`], [`Error::InvalidOption`], and those of [`Store::log`].
    pub fn open_or_create(&self, name: impl AsRef<str>, options: LogOptions) -> Pending<Log> {
        let name = name.as_ref().to_owned();
        self.0.control.change_logs(move |catalog| catalog.open_or_create(&name, options))
    }

    /// Deletes a log and its files, durably. Its handles fail with [`Error::NotFound`] from then
    /// on, even if a new log takes the name.
    ///
    /// A store removes only its own files. If the log's directory has other files, it stays under a
    /// name that ends in `-delete`.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn delete(&self, name: impl AsRef<str>) -> Pending<()> {
        let name = name.as_ref().to_owned();
        self.0.control.change_logs(move |catalog| catalog.delete(&name))
    }

    /// Finishes the appends in flight, completes the files and unlocks the directory. Later calls
    /// on any handle fail with [`Error::Closed`].
    ///
    /// A close applies retention. If the store has appended and was open for less than a minute,
    /// the close also waits up to a minute for compaction.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::DiskFull`] if a file could not be completed, and
    /// [`Error::Poisoned`]; the next opening then recovers the store. The error of a change to
    /// the store or to a log whose result was dropped, unless a [flush](Log::flush) has reported
    /// it. The directory is unlocked all the same.
    pub fn close(&self) -> Pending<()> {
        self.0.control.close().with_guard(self.clone())
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.0.directory).finish()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let thread = self.control_thread.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if !self.control.liveness.process.is_current() {
            // The thread exists only in the parent, so a forked child cannot even detach it.
            std::mem::forget(thread);
            return;
        }
        // This sends the request to close. The join below waits for it.
        drop(self.control.close());
        // A waker can drop the last handle on a thread of the store, which cannot wait for itself.
        if let Some(thread) = thread
            && !self.control.liveness.threads.is_current()
        {
            // The thread contains its panics.
            let _ = thread.join();
        }
    }
}

/// The arguments of the control thread.
struct Opening {
    directory: PathBuf,
    options: StoreOptions,
    control: Control,
    /// The reference is weak so that the store closes if the caller drops the pending result.
    store: Weak<Shared>,
}

impl Opening {
    /// Opens the store, sends the caller the result, and serves jobs until the store is closed.
    fn run(self, reply: Reply<Store>, jobs: Jobs) {
        let _membership = self.control.liveness.threads.enter();
        let opened = contain_panic(|| Catalog::open(&self.directory, &self.options, self.control));
        match opened.unwrap_or(Err(Error::Poisoned)) {
            Ok(catalog) => {
                let store = self.store.upgrade().map(Store);
                reply.send(store.ok_or(Error::Closed));
                jobs.serve(catalog);
            }
            Err(error) => reply.send(Err(error)),
        }
    }
}
