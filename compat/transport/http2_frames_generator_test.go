package transport

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"math/rand"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/rawhttp2"
)

// The frame size that every server accepts.
const framePayloadMax = 16384

// serializableRange reads the key "k" without a round through raft, so that it cannot time out.
var serializableRange = []byte{0x0a, 1, 'k', 0x38, 1}

// oddCall is a request with at most one peculiarity.
type oddCall struct {
	name   string
	fields [][2]string
	body   []byte
	// prefix is put in front of the encoded fields.
	prefix []byte
	// between is sent after the headers, when the server cannot have answered yet.
	between func(w *frameWriter, stream uint32)
	// isCancelled says that the stream is reset instead of sending the body, so no response is expected.
	isCancelled bool
	// isOneFrame says that the body is sent as one frame, however large.
	isOneFrame bool
	// isPlain says that the call is plain HTTP instead of gRPC.
	isPlain bool
	// mayBeServed says that etcd may refuse the call although Quorate serves it.
	mayBeServed bool
	// hasOwnText says that only the code of the error is the same, not its text.
	hasOwnText bool
}

func rangeCall(name string, changes ...string) oddCall {
	return oddCall{name: name, fields: rawhttp2.Headers(apicase.RangePath, changes...), body: apicase.Frame(0, serializableRange)}
}

func (c oddCall) with(fields ...[2]string) oddCall {
	c.fields = slices.Concat(c.fields, fields)
	return c
}

func (c oddCall) withBody(parts ...[]byte) oddCall { c.body = slices.Concat(parts...); return c }
func (c oddCall) lenient() oddCall                 { c.mayBeServed = true; return c }
func (c oddCall) ownText() oddCall                 { c.hasOwnText = true; return c }

func gzipped(text []byte) []byte {
	var out bytes.Buffer
	writer := gzip.NewWriter(&out)
	_, _ = writer.Write(text)
	_ = writer.Close()
	return out.Bytes()
}

func uint32Bytes(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

// largeCalls returns calls that are too slow to be used often in random steps.
func largeCalls() []oddCall {
	var names [][2]string
	for i := range 25_000 {
		names = append(names, [2]string{strconv.FormatInt(int64(i), 36) + "x", ""})
	}
	late := rangeCall("a content type after 25,000 names", "content-type")
	return []oddCall{
		rangeCall("25,000 names").with(names...),
		late.with(names...).with([2]string{"content-type", "application/grpc"}),
		rangeCall("a value of 1,000,000 bytes", "x="+strings.Repeat("~", 1_000_000)),
		rangeCall("a value of 3,000,000 bytes", "x="+strings.Repeat("~", 3_000_000)),
	}
}

func oddCalls(isTLS bool) []oddCall {
	calls := slices.Concat(oddHeaders(), oddBodies(), oddStreams())
	if isTLS {
		return append(calls, plainCalls()...)
	}
	// Behind net/http, an expired deadline races with the handler.
	return append(calls, rangeCall("an expired deadline", "grpc-timeout=0S"))
}

func oddHeaders() []oddCall {
	var calls []oddCall
	for _, change := range []string{":scheme", ":scheme=ftp", ":method=GET", ":method=HEAD", ":method=post",
		":path", ":path=", ":path=/nothing/here", ":path=" + apicase.RangePath + "?a=b", ":path=/etcdserverpb.KV/R%61nge",
		":authority=", ":authority=a b", "te", "te=", "te=gzip", "connection=close", "keep-alive=1", "upgrade=h2c",
		"transfer-encoding=chunked", "proxy-connection=close", "content-length=10", "content-length=99",
		"content-type=application/grpc+proto", "content-type=application/grpcx", "expect=100-continue",
		"grpc-timeout=1H", "grpc-timeout=99999999H", "grpc-timeout=1x", "grpc-timeout=-1S", "grpc-encoding=",
		"grpc-encoding=identity", "grpc-encoding=gzip", "grpc-encoding=snappy", "grpc-accept-encoding=gzip",
		"a-bin=YQ", "a-bin=YQ==", "x= padded ", "x=\xff", "x=a\nb", "Upper=case", "host=localhost", ":late=1"} {
		calls = append(calls, rangeCall(change, change))
	}
	for _, change := range []string{":authority", "a-bin=!", "grpc-timeout=", "content-length=1", "content-length=x"} {
		calls = append(calls, rangeCall(change, change).lenient())
	}
	protocol := rangeCall(":protocol")
	protocol.fields = slices.Insert(protocol.fields, 0, [2]string{":protocol", "websocket"})
	longInteger := rangeCall("an integer with needless bytes")
	longInteger.prefix = []byte{0x3f, 0xe1, 0x9f, 0x80, 0x80, 0x80, 0x00} // The table size, 4096.
	return append(calls, protocol, longInteger,
		rangeCall("no method", ":method").ownText(),
		rangeCall("a method that is no token", ":method=a b").ownText(),
		rangeCall("two content types").with([2]string{"content-type", "text/plain"}),
		rangeCall("two hosts").with([2]string{"host", "a"}, [2]string{"host", "b"}).lenient(),
		rangeCall("two paths").with([2]string{":path", "/"}),
	)
}

func oddBodies() []oddCall {
	message, compressed := apicase.Frame(0, serializableRange), gzipped(serializableRange)
	zipped := func(name string, parts ...[]byte) oddCall {
		return rangeCall(name, "grpc-encoding=gzip").withBody(apicase.Frame(1, slices.Concat(parts...)))
	}
	damaged := slices.Clone(compressed)
	damaged[len(damaged)-5] ^= 1
	large := rangeCall("a DATA frame of 20,000 bytes")
	large = large.withBody(apicase.Frame(0, append(bytes.Repeat([]byte{0x38, 1}, 10_000), serializableRange...)))
	large.isOneFrame = true
	const stream = ":path=/etcdserverpb.KV/RangeStream"
	return []oddCall{
		large,
		rangeCall("no message").withBody(),
		rangeCall("an empty message").withBody(apicase.Frame(0, nil)),
		rangeCall("two messages").withBody(message, message),
		rangeCall("bytes after the message").withBody(message, []byte{1, 2}),
		rangeCall("half a prefix").withBody(message[:3]),
		rangeCall("only a prefix").withBody(message[:5]),
		rangeCall("half a message").withBody(message[:7]),
		rangeCall("a length beyond the limit").withBody([]byte{0, 0xff, 0xff, 0xff, 0xff}),
		rangeCall("an unknown flag").withBody(apicase.Frame(2, serializableRange)),
		rangeCall("compressed without an encoding").withBody(apicase.Frame(1, compressed)),
		rangeCall("a server stream", stream),
		rangeCall("a server stream without a message", stream).withBody(),
		rangeCall("a server stream with half a message", stream).withBody(message[:7]),
		rangeCall("a server stream with two messages", stream).withBody(message, message).lenient(),
		zipped("gzip", compressed),
		zipped("two gzip members", gzipped(serializableRange[:2]), gzipped(serializableRange[2:])),
		zipped("empty gzip"),
		zipped("gzip without its trailer", compressed[:len(compressed)-3]),
		zipped("gzip cut in its data", compressed[:13]),
		zipped("gzip with a wrong checksum", damaged),
		zipped("a byte after gzip", compressed, []byte{7}),
		zipped("garbage after gzip", compressed, bytes.Repeat([]byte{7}, 20)),
		zipped("no gzip", bytes.Repeat([]byte{7}, 20)),
	}
}

// oddStreams returns calls that have a frame of another type between their headers and their body.
func oddStreams() []oddCall {
	between := func(name string, kind http2.FrameType, flags http2.Flags, payload func(uint32) []byte) oddCall {
		call := rangeCall(name + " on an open stream")
		call.between = func(w *frameWriter, stream uint32) { w.raw(kind, flags, stream, payload(stream)) }
		return call
	}
	fixed := func(payload ...byte) func(uint32) []byte { return func(uint32) []byte { return payload } }
	cancelled := between("RST_STREAM", http2.FrameRSTStream, 0, fixed(0, 0, 0, 8))
	cancelled.isCancelled = true
	return []oddCall{
		cancelled,
		between("empty DATA", http2.FrameData, 0, fixed()),
		between("only padding", http2.FrameData, http2.FlagDataPadded, fixed(2, 0, 0)),
		between("WINDOW_UPDATE", http2.FrameWindowUpdate, 0, fixed(0, 0, 0, 1)),
		between("WINDOW_UPDATE of 0", http2.FrameWindowUpdate, 0, fixed(0, 0, 0, 0)),
		between("a window overflow", http2.FrameWindowUpdate, 0, fixed(0x7f, 0xff, 0xff, 0xff)),
		between("PRIORITY", http2.FramePriority, 0, fixed(0, 0, 0, 0, 9)),
		between("a dependency on itself", http2.FramePriority, 0, func(stream uint32) []byte {
			return append(uint32Bytes(stream), 9)
		}),
		between("PUSH_PROMISE", http2.FramePushPromise, http2.FlagPushPromiseEndHeaders, fixed(0, 0, 0, 2)),
		between("an unknown frame", 77, 0xff, fixed(1, 2, 3)),
	}
}

func plainCalls() []oddCall {
	plain := func(method, path, body string, changes ...string) oddCall {
		name := strings.Join(append([]string{method, path}, changes...), " ")
		changes = append([]string{":method=" + method, ":scheme=https", "content-type", "te"}, changes...)
		return oddCall{name: name, fields: rawhttp2.Headers(path, changes...), body: []byte(body), isPlain: true}
	}
	return []oddCall{
		plain("GET", "/version", ""),
		plain("GET", "/version", "", "te=gzip"),
		plain("GET", "/nothing", ""),
		plain("HEAD", "/version", ""),
		plain("HEAD", "/nothing", ""),
		plain("OPTIONS", "/version", ""),
		plain("POST", "/version", "body"),
	}
}

// frameNoise is sent between the frames of calls, and belongs to none of them.
type frameNoise struct {
	name  string
	write func(w *frameWriter)
}

func frameNoises() []frameNoise {
	var noises []frameNoise
	streams := []struct {
		name string
		id   func(w *frameWriter) uint32
	}{
		{"stream 0", func(*frameWriter) uint32 { return 0 }},
		{"an even stream", func(*frameWriter) uint32 { return 2 }},
		{"an idle stream", func(w *frameWriter) uint32 { return w.next + 1000 }},
		{"a closed stream", func(w *frameWriter) uint32 { return w.closed }},
	}
	for _, one := range []struct {
		name    string
		kind    http2.FrameType
		flags   http2.Flags
		payload []byte
	}{
		{"DATA", http2.FrameData, 0, []byte("stray")},
		{"the last DATA", http2.FrameData, http2.FlagDataEndStream, nil},
		{"DATA with too much padding", http2.FrameData, http2.FlagDataPadded, []byte{9, 0}},
		{"HEADERS with too much padding", http2.FrameHeaders, http2.FlagHeadersPadded | http2.FlagHeadersEndHeaders, []byte{9, 0x83}},
		{"HEADERS with an invalid name", http2.FrameHeaders, http2.FlagHeadersEndHeaders, []byte{0, 1, 'A', 0}},
		{"CONTINUATION", http2.FrameContinuation, http2.FlagContinuationEndHeaders, nil},
		{"RST_STREAM", http2.FrameRSTStream, 0, uint32Bytes(8)},
		{"a short RST_STREAM", http2.FrameRSTStream, 0, []byte{8}},
		{"WINDOW_UPDATE", http2.FrameWindowUpdate, 0, uint32Bytes(1000)},
		{"WINDOW_UPDATE of 0", http2.FrameWindowUpdate, 0, uint32Bytes(0)},
		{"PRIORITY", http2.FramePriority, 0, []byte{0, 0, 0, 2, 9}},
		{"a short PRIORITY", http2.FramePriority, 0, []byte{0}},
		{"PUSH_PROMISE", http2.FramePushPromise, http2.FlagPushPromiseEndHeaders, uint32Bytes(4)},
		{"PING", http2.FramePing, 0, make([]byte, 8)},
		{"an unrequested PING acknowledgement", http2.FramePing, http2.FlagPingAck, make([]byte, 8)},
		{"an unrequested SETTINGS acknowledgement", http2.FrameSettings, http2.FlagSettingsAck, nil},
		{"GOAWAY", http2.FrameGoAway, 0, make([]byte, 8)},
		{"an unknown frame", 77, 0xff, []byte("unknown")},
		{"an unknown frame of 20,000 bytes", 77, 0, make([]byte, 20_000)},
	} {
		for _, stream := range streams {
			noises = append(noises, frameNoise{one.name + " on " + stream.name, func(w *frameWriter) {
				w.raw(one.kind, one.flags, stream.id(w), one.payload)
			}})
		}
	}
	for _, setting := range []http2.Setting{{ID: http2.SettingEnablePush, Val: 2}, {ID: 99, Val: 1},
		{ID: http2.SettingMaxFrameSize, Val: 0}, {ID: http2.SettingMaxFrameSize, Val: 1<<24 - 1},
		{ID: http2.SettingMaxFrameSize, Val: 1 << 24}, {ID: http2.SettingMaxConcurrentStreams, Val: 0},
		{ID: http2.SettingHeaderTableSize, Val: 0}, {ID: http2.SettingInitialWindowSize, Val: 1 << 31}} {
		noises = append(noises, frameNoise{setting.String(), func(w *frameWriter) { _ = w.framer.WriteSettings(setting) }})
	}
	return append(noises,
		frameNoise{"a window that closes and opens", func(w *frameWriter) {
			_ = w.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
			_ = w.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 65535})
		}},
		frameNoise{"300 SETTINGS", func(w *frameWriter) {
			for range 300 {
				_ = w.framer.WriteSettings()
			}
		}})
}

// frameWriter generates the steps of one connection.
type frameWriter struct {
	random  *rand.Rand
	out     bytes.Buffer
	framer  *http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	// next is the ID of the next stream. closed is the ID of a stream that an earlier step has ended, or of a stream
	// that is never used.
	next, closed uint32
}

func newFrameWriter(random *rand.Rand) *frameWriter {
	w := &frameWriter{random: random, next: 3, closed: 1}
	w.framer = http2.NewFramer(&w.out, nil)
	w.encoder = hpack.NewEncoder(&w.block)
	return w
}

func (w *frameWriter) raw(kind http2.FrameType, flags http2.Flags, stream uint32, payload []byte) {
	_ = w.framer.WriteRawFrame(kind, flags, stream, payload)
}

// step interleaves the frames of calls and noises at random, and appends an ordinary call.
func (w *frameWriter) step(calls []oddCall, noises []frameNoise) frameStep {
	step := frameStep{calls: map[uint32]oddCall{}}
	var queues [][]func()
	for _, call := range calls {
		queues = append(queues, w.frames(call, &step))
	}
	for _, noise := range noises {
		step.names = append(step.names, noise.name)
		queues = append(queues, []func(){func() { noise.write(w) }})
	}
	for len(queues) > 0 {
		at := w.random.Intn(len(queues))
		queues[at][0]()
		if queues[at] = queues[at][1:]; len(queues[at]) == 0 {
			queues = slices.Delete(queues, at, at+1)
		}
	}
	for _, write := range w.frames(rangeCall("an ordinary call"), &step) {
		write()
	}
	w.closed = step.streams[len(step.streams)-1]
	step.bytes = slices.Clone(w.out.Bytes())
	step.cut = w.random.Intn(len(step.bytes))
	w.out.Reset()
	return step
}

// frames returns the functions that write a call, in order. Frames of other streams may come between them.
func (w *frameWriter) frames(call oddCall, step *frameStep) []func() {
	step.names = append(step.names, call.name)
	var stream uint32
	// grpc-go's own server never answers a call that ends with its headers.
	endsWithHeaders := call.isPlain && len(call.body) == 0 && w.random.Intn(2) == 0
	writes := []func(){func() {
		stream = w.next
		w.next += 2 * uint32(1+w.random.Intn(2))
		if step.calls[stream] = call; !call.isCancelled {
			step.streams = append(step.streams, stream)
		}
		w.headers(stream, call, endsWithHeaders)
	}}
	if call.between != nil {
		writes = append(writes, func() { call.between(w, stream) })
	}
	if endsWithHeaders || call.isCancelled {
		return writes
	}
	parts := [][]byte{call.body}
	if !call.isOneFrame {
		parts = w.split(call.body)
	}
	for i, part := range parts {
		writes = append(writes, func() {
			var flags http2.Flags
			if i == len(parts)-1 {
				flags = http2.FlagDataEndStream
			}
			flags, part := w.pad(flags, part)
			w.raw(http2.FrameData, flags, stream, part)
		})
	}
	return writes
}

func (w *frameWriter) headers(stream uint32, call oddCall, isLast bool) {
	w.block.Reset()
	w.block.Write(call.prefix)
	for _, field := range call.fields {
		_ = w.encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1], Sensitive: w.random.Intn(5) == 0})
	}
	parts := w.split(w.block.Bytes())
	for i, part := range parts {
		var flags http2.Flags
		if i == len(parts)-1 {
			flags = http2.FlagHeadersEndHeaders
		}
		if i > 0 {
			w.raw(http2.FrameContinuation, flags, stream, part)
			continue
		}
		if isLast {
			flags |= http2.FlagHeadersEndStream
		}
		if w.random.Intn(4) == 0 {
			flags |= http2.FlagHeadersPriority
			part = slices.Concat([]byte{0, 0, 0, 0, 9}, part)
		}
		flags, part = w.pad(flags, part)
		w.raw(http2.FrameHeaders, flags, stream, part)
	}
}

// split cuts bytes into payloads, of which some may be empty. Each leaves room for padding and a priority.
func (w *frameWriter) split(all []byte) [][]byte {
	const partMax = framePayloadMax - 64
	var parts [][]byte
	for len(all) > partMax || w.random.Intn(3) == 0 {
		size := partMax
		if len(all) <= partMax {
			size = w.random.Intn(len(all) + 1)
		}
		parts, all = append(parts, all[:size]), all[size:]
	}
	return append(parts, all)
}

// pad sometimes pads the payload of DATA or HEADERS, which use the same flag for it.
func (w *frameWriter) pad(flags http2.Flags, payload []byte) (http2.Flags, []byte) {
	if w.random.Intn(4) > 0 {
		return flags, payload
	}
	padding := w.random.Intn(20)
	return flags | http2.FlagDataPadded, slices.Concat([]byte{byte(padding)}, payload, make([]byte, padding))
}
