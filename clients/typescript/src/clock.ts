// The lease clock: monotonic time plus the time for which the system was suspended, in milliseconds.

/** The system's clocks, in milliseconds. */
export interface Sources {
  monotonic: () => number;
  wall: () => number;
  /** Counts a suspend, and ignores a step of the wall clock. It returns 0 if the system has no such clock. */
  boot: () => number;
}

/** A smaller change of the wall clock's offset is rounding. */
const MIN_JUMP = 20;
/** /proc/uptime has hundredths of a second. If libuv cannot open that file, it reports whole seconds. */
const FINE_RESOLUTION = 10;
const COARSE_RESOLUTION = 1000;

/** The readings at the last jump of the wall clock, and the sum of all suspends until then. */
type Baseline = [monotonic: number, boot: number, wall: number, suspended: number];
const BASELINE_LENGTH = 4;
const BASELINES_BYTES = 2 * BASELINE_LENGTH * Float64Array.BYTES_PER_ELEMENT;

// Fake timers replace these functions later, and only on the application's thread.
const { now: wallClock } = Date;
const nanoseconds = process.hrtime.bigint.bind(process.hrtime);

const SYSTEM: Sources = {
  monotonic: () => Number(nanoseconds()) / 1e6,
  wall: wallClock,
  boot() {
    try {
      return process.platform === "linux" ? Math.round(process.getBuiltinModule("node:os").uptime() * 1000) : 0;
    } catch {
      return 0; // a sandbox can deny the call
    }
  },
};

/**
 * Both threads read this clock, and only the worker thread updates it.
 * A suspend also moves the wall clock, so the boot clock, which costs a file read, is needed only after such a jump.
 */
export class Clock {
  /** Invariant: of the two baselines, the writer changes only the one that the generation does not select. */
  readonly #baselines: Float64Array;
  readonly #generation: Int32Array;

  constructor(
    readonly memory: SharedArrayBuffer,
    private readonly sources = SYSTEM,
  ) {
    this.#baselines = new Float64Array(memory, 0, 2 * BASELINE_LENGTH);
    this.#generation = new Int32Array(memory, BASELINES_BYTES);
  }

  static start(sources = SYSTEM): Clock {
    const clock = new Clock(new SharedArrayBuffer(BASELINES_BYTES + Int32Array.BYTES_PER_ELEMENT), sources);
    clock.#store([...clock.#sample(), 0]);
    return clock;
  }

  /** Returns the time, including a suspend that `update` has not seen yet. */
  read(): number {
    return this.#now(false);
  }

  /** Returns the time, and records a suspend. */
  update(): number {
    return this.#now(true);
  }

  #now(records: boolean): number {
    const [lastMonotonic, lastBoot, lastWall, lastSuspended] = this.#load();
    const time = this.sources.monotonic();
    const drift = this.sources.wall() - lastWall - (time - lastMonotonic);
    if (Math.abs(drift) <= MIN_JUMP) return time + lastSuspended;

    const [monotonic, boot, wall] = this.#sample();
    const elapsed = monotonic - lastMonotonic;
    const suspended = lastSuspended + suspendLength(wall - lastWall - elapsed, elapsed, lastBoot, boot);
    if (records) this.#store([monotonic, boot, wall, suspended]);
    return monotonic + suspended;
  }

  /** The wall clock comes last. A delay between the readings thus looks like a jump, which replaces them. */
  #sample(): [monotonic: number, boot: number, wall: number] {
    return [this.sources.monotonic(), this.sources.boot(), this.sources.wall()];
  }

  #load(): Baseline {
    for (;;) {
      const generation = Atomics.load(this.#generation, 0);
      const field = (index: number) => this.#baselines[(generation & 1) * BASELINE_LENGTH + index] ?? 0;
      const baseline: Baseline = [field(0), field(1), field(2), field(3)];
      if (Atomics.load(this.#generation, 0) === generation) return baseline;
    }
  }

  #store(baseline: Baseline): void {
    const generation = Atomics.load(this.#generation, 0) + 1;
    this.#baselines.set(baseline, (generation & 1) * BASELINE_LENGTH);
    Atomics.store(this.#generation, 0, generation);
  }
}

/** Returns how much of a jump of the wall clock may have been a suspend. `elapsed` is the monotonic time between the boot readings. */
function suspendLength(wallJump: number, elapsed: number, lastBoot: number, boot: number): number {
  const bootJump = boot - lastBoot - elapsed;
  const resolution = boot % COARSE_RESOLUTION === 0 ? COARSE_RESOLUTION : FINE_RESOLUTION;
  // A container can fake /proc/uptime. A clock that stands still or falls behind cannot rule out a suspend.
  const works = lastBoot > 0 && boot > lastBoot && bootJump > -(resolution + MIN_JUMP);
  if (!works) return Math.max(0, wallJump);
  return Math.max(0, bootJump, Math.min(wallJump, bootJump + resolution));
}
