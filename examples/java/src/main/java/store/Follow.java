package store;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.common.exception.ClosedClientException;
import io.etcd.jetcd.common.exception.CompactedException;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import io.etcd.jetcd.watch.WatchResponse;
import java.util.List;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.Predicate;

/** Watches that neither hang nor skip a change. jetcd can skip events when it resumes a watch. */
public final class Follow {
  private static final long PROBE = 1000; // Milliseconds of silence before the member is checked.
  private static final int BACKLOG = 1000; // Unread responses. One more makes the watch start anew.

  public interface Listener {
    /** Gets all keys after each change, and whether earlier changes may be missing. */
    void changed(SortedMap<String, String> state, boolean missed);
  }

  private final SortedMap<String, String> state = new TreeMap<>();
  private final String prefix;
  private final Listener listener;
  private long revision;

  public Follow(String prefix, Listener listener) {
    this.prefix = prefix;
    this.listener = listener;
  }

  /** Follows the keys under the prefix until the thread is interrupted. */
  public void run(Etcd etcd) throws InterruptedException {
    for (boolean missed = false; ; missed = true) {
      var all = etcd.read(Etcd.bytes(prefix), GetOption.builder().isPrefix(true));
      state.clear();
      all.getKvs().forEach(kv -> state.put(name(kv), Etcd.text(kv.getValue())));
      revision = all.getHeader().getRevision();
      listener.changed(new TreeMap<>(state), missed);
      boolean compacted = false;
      while (!compacted) {
        compacted = watch(etcd, Etcd.bytes(prefix), true, revision, this::apply);
      }
    }
  }

  private boolean apply(WatchResponse response) {
    // Only in a progress notification does the header say that nothing older is on its way.
    if (response.isProgressNotify()) {
      revision = response.getHeader().getRevision();
    }
    List<WatchEvent> events = response.getEvents();
    for (int i = 0; i < events.size(); i++) {
      KeyValue kv = events.get(i).getKeyValue();
      if (events.get(i).getEventType() == WatchEvent.EventType.DELETE) {
        state.remove(name(kv));
      } else {
        state.put(name(kv), Etcd.text(kv.getValue()));
      }
      revision = kv.getModRevision();
      // The events of one transaction share a revision, and are shown together.
      if (i + 1 == events.size() || events.get(i + 1).getKeyValue().getModRevision() != revision) {
        listener.changed(new TreeMap<>(state), false);
      }
    }
    return true;
  }

  private String name(KeyValue kv) {
    return Etcd.text(kv.getKey()).substring(prefix.length());
  }

  /** Returns when the keys may have changed after a revision. The caller reads them again. */
  public static void await(Etcd etcd, ByteSequence key, boolean isPrefix, long after)
      throws InterruptedException {
    watch(etcd, key, isPrefix, after, response -> false);
  }

  /** Watches until a failure, or until the handler returns false. True means a compaction. */
  private static boolean watch(Etcd etcd, ByteSequence key, boolean isPrefix, long after,
      Predicate<WatchResponse> handler) throws InterruptedException {
    // This read renews an expired token, and checks the permission.
    etcd.read(key, GetOption.builder().isPrefix(isPrefix).withCountOnly(true));
    var responses = new ArrayBlockingQueue<WatchResponse>(BACKLOG);
    var compacted = new CompletableFuture<Boolean>(); // Completed when the watch ends.
    // Whatever follows the first error comes from a resumed watch, and is ignored.
    var receiver = Watch.listener(
        response -> {
          if (!compacted.isDone() && !responses.offer(response)) {
            compacted.complete(false);
          }
        },
        error -> {
          if (compacted.complete(error instanceof CompactedException)) {
            System.err.println("watching again: " + error.getMessage());
          }
        },
        () -> compacted.complete(false));
    var options = WatchOption.builder()
        .isPrefix(isPrefix).withRevision(after + 1).withProgressNotify(true).build();

    Connection.Member used = etcd.connection.member();
    try (var watcher = used.client().getWatchClient().watch(key, options, receiver)) {
      while (!responses.isEmpty()
          || (!compacted.isDone() && !watcher.isClosed() && etcd.connection.member() == used)) {
        WatchResponse response = responses.poll(Math.min(PROBE, etcd.remaining()), MILLISECONDS);
        if (response == null) {
          // A member that is frozen or has no quorum just stays silent, but it fails a read.
          etcd.read(key, GetOption.builder().withCountOnly(true));
        } else if (!handler.test(response)) {
          return false;
        }
      }
    } catch (ClosedClientException | RejectedExecutionException e) {
      // Another thread has just replaced the client.
    }
    etcd.sleep(Etcd.PAUSE);
    return compacted.getNow(false);
  }
}
