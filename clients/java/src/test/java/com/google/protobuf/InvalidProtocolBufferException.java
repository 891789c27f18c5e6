package com.google.protobuf;

import java.io.IOException;

/** Stands in for Protobuf's exception, which the package knows only by its name. */
public class InvalidProtocolBufferException extends IOException {
    private static final long serialVersionUID = 1;
}
