package service

// The process, its actions, and sources.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"sync"
	"syscall"
	"time"

	"github.com/apache/arrow-go/v18/arrow/flight"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

const drainTime = 25 * time.Second

var errStopping = fmt.Errorf("%w: the service is shutting down", ErrUnavailable)

// Main serves until SIGTERM or SIGINT, and exits the process if that fails.
// It listens on CONVEYOR_SERVICE_HOST and CONVEYOR_SERVICE_PORT, by default 127.0.0.1:50051.
func Main(info Info, kind Kind) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	host, port := cmp.Or(os.Getenv("CONVEYOR_SERVICE_HOST"), "127.0.0.1"), cmp.Or(os.Getenv("CONVEYOR_SERVICE_PORT"), "50051")
	listener, err := net.Listen("tcp", net.JoinHostPort(host, port))
	if err != nil {
		err = fmt.Errorf("%w; set CONVEYOR_SERVICE_PORT to a free port", err)
	} else {
		fmt.Fprintf(os.Stderr, "%s listens on %s\n", info.Name, listener.Addr())
		err = Serve(ctx, listener, info, kind)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

// Serve serves Flight and gRPC health checks until ctx is done, then lets running calls finish for up to 25 seconds.
// The options can add TLS or interceptors.
func Serve(ctx context.Context, listener net.Listener, info Info, kind Kind, options ...grpc.ServerOption) error {
	switch kind.(type) {
	case Transform, Lookup, Source, Sink, LedgerSink, Effect:
	default:
		return fmt.Errorf("%T is not a kind of service; pass a value, not a pointer", kind)
	}
	s := &server{kind: kind, serving: ctx}
	s.description = description{
		Contract: contract, Name: info.Name, Version: info.Version, Settings: info.Settings, MaxMessageBytes: maxRequestBytes,
	}
	kind.describe(&s.description)
	rpc := grpc.NewServer(append([]grpc.ServerOption{
		grpc.MaxRecvMsgSize(maxRequestBytes),
		// By default gRPC disconnects a client that pings more often than every five minutes.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
	}, options...)...)
	checks := health.NewServer()
	grpc_health_v1.RegisterHealthServer(rpc, checks)
	flight.RegisterFlightServiceServer(rpc, s)

	ended := make(chan error, 1)
	go func() { ended <- rpc.Serve(listener) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	checks.Shutdown()
	drained := make(chan struct{})
	go func() {
		rpc.GracefulStop()
		close(drained)
	}()
	select {
	case <-drained:
		return nil
	case <-time.After(drainTime):
		// Stop waits for GracefulStop, and so for a function that ignores its context.
		go rpc.Stop()
		return fmt.Errorf("calls were still running after %s", drainTime)
	}
}

type server struct {
	flight.BaseFlightServer
	kind        Kind
	description description
	// Done once the server drains.
	serving     context.Context
	ledgerLocks sync.Map
}

// unsupportedError becomes UNIMPLEMENTED. A status that a function returns does not: it is about the function's own backend.
type unsupportedError struct{ error }

func (s *server) unsupported(what string) error {
	return unsupportedError{fmt.Errorf("the %s %s does not support `%s`", s.description.Kind, s.description.Name, what)}
}

// handle decodes a request, runs the call, and turns its error or panic into the contract's status.
func (s *server) handle(text []byte, into any, call func() error) error {
	err := func() (err error) {
		defer recoverInto(&err)
		if s.serving.Err() != nil {
			return errStopping
		}
		if len(text) > 0 {
			if err := json.Unmarshal(text, into); err != nil {
				return fmt.Errorf("the request is not valid: %w", err)
			}
		}
		return call()
	}()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrUnavailable):
		return status.Error(codes.Unavailable, shorten(err.Error()))
	case errors.As(err, new(unsupportedError)):
		return status.Error(codes.Unimplemented, err.Error())
	default:
		return status.Error(codes.Unknown, shorten(err.Error()))
	}
}

func recoverInto(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
	}
}

// untilDrain runs a source or an effect. One that returns because of a drain has not ended.
func (s *server) untilDrain(ctx context.Context, run func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.serving, cancel)()
	if err := run(ctx); ctx.Err() == nil && s.serving.Err() == nil {
		return err
	}
	return errStopping
}

func (s *server) lockLedger(stage Stage) (unlock func()) {
	entry, _ := s.ledgerLocks.LoadOrStore([2]string{stage.Pipeline, stage.Name}, new(sync.Mutex))
	lock := entry.(*sync.Mutex)
	lock.Lock()
	return lock.Unlock
}

func (s *server) DoAction(action *flight.Action, stream flight.FlightService_DoActionServer) error {
	ctx := stream.Context()
	var body struct {
		request
		// The request of `ledger` and `run` is a Stage itself.
		Pipeline string            `json:"pipeline"`
		Name     string            `json:"name"`
		Config   map[string]string `json:"config"`
	}
	reply := func(message any, err error) error {
		if err != nil {
			return err
		}
		text, err := json.Marshal(message)
		if err != nil {
			return err
		}
		return stream.Send(&flight.Result{Body: text})
	}
	return s.handle(action.Body, &body, func() error {
		stage := Stage{body.Pipeline, body.Name, body.Config}
		if action.Type == "conveyor.describe" {
			return reply(s.describe(ctx, &body.request))
		}
		if sink, ok := s.kind.(LedgerSink); ok && action.Type == "conveyor.ledger" {
			defer s.lockLedger(stage)()
			return reply(sink.Ledger(ctx, stage))
		}
		if effect, ok := s.kind.(Effect); ok && action.Type == "conveyor.run" {
			return s.untilDrain(ctx, func(ctx context.Context) error { return effect.Run(ctx, stage) })
		}
		if source, ok := s.kind.(Source); ok && action.Type == "conveyor.ack" {
			if source.Ack == nil {
				return nil
			}
			return source.Ack(ctx, body.Stage, body.Split, body.Position)
		}
		return s.unsupported(action.Type)
	})
}

func (s *server) describe(ctx context.Context, asked *request) (description, error) {
	described := s.description
	if transform, ok := s.kind.(Transform); ok && transform.Schema == nil && len(asked.InputSchema) > 0 {
		schema, err := transform.infer(ctx, asked)
		if errors.Is(err, ErrUnavailable) {
			return described, err
		}
		if err != nil {
			// No failure yet: the manifest may declare the columns.
			described.SchemaError = "calling the function with an empty batch failed:\n" + shorten(err.Error())
		}
		described.OutputSchema = serialize(schema)
	}
	return described, nil
}

func (s *server) DoGet(ticket *flight.Ticket, stream flight.FlightService_DoGetServer) error {
	var asked request
	return s.handle(ticket.Ticket, &asked, func() error {
		source, ok := s.kind.(Source)
		if !ok {
			return s.unsupported("read")
		}
		if source.Schema == nil {
			return errors.New("a source needs a Schema")
		}
		read := ReadRequest{
			Stage: asked.Stage, Split: cmp.Or(asked.Split, "default"),
			Streaming: asked.Mode == "streaming", MaxRows: cmp.Or(int(asked.MaxRows), 8192),
		}
		if string(asked.Position) != "null" {
			read.Position = asked.Position
		}
		out := &outgoing{stream: stream, limit: asked.limit()}
		err := s.untilDrain(stream.Context(), func(ctx context.Context) error {
			// After a chunk has failed, no later position may be sent, even if Read ignores the error.
			var failed error
			err := source.Read(ctx, read, func(chunk Chunk) error {
				if failed = cmp.Or(failed, ctx.Err()); failed == nil {
					failed = source.emit(chunk, out)
				}
				return failed
			})
			return cmp.Or(err, failed)
		})
		if err != nil {
			return err
		}
		return out.write(emptyBatch(source.Schema), []byte(`{"done":true}`))
	})
}

func (s Source) emit(chunk Chunk, out *outgoing) error {
	position, err := json.Marshal(chunk.Position)
	if err != nil {
		return err
	}
	if string(position) == "null" {
		return errors.New("a chunk needs a position other than nil")
	}
	if chunk.Rows == nil {
		chunk.Rows = emptyBatch(s.Schema)
	}
	rows, err := conform(chunk.Rows, s.Schema)
	if err != nil {
		return err
	}
	rejected := make([]Rejected, len(chunk.Rejected))
	for i, record := range chunk.Rejected {
		rejected[i] = Rejected{record.Record, shorten(record.Message)}
	}
	for group := range groups("rejected", rejected, out.limit) {
		if err := out.write(emptyBatch(s.Schema), group); err != nil {
			return err
		}
	}
	return out.write(rows, fmt.Appendf(nil, `{"position":%s}`, position))
}
